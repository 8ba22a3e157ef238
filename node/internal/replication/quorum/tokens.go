package quorum

import "kai/node/record"

// yieldedToken is the token of a set that has yielded. It stands for a time before Kai's first release, so it matches
// no value, and an invalidating cas finds it older than the value that has stayed.
const yieldedToken record.Version = 1<<40 + 1

// nextVersion returns the version that follows l.state. A key's versions must rise, because an invalidating cas asks
// which token is older. A higher ballot does not ensure that: a version is drawn after its ballot, and by another
// clock. A version that is too far ahead of the clock is not followed.
func (c *Coordinator) nextVersion(l *lane) (record.Version, error) {
	id, err := c.opts.Stamps.Next(l.p, c.ownSlot())
	if err == nil && id <= l.state.Version && c.opts.Stamps.Observe(l.p, l.state.Version) {
		return c.opts.Stamps.Next(l.p, c.ownSlot())
	}
	return id, err
}

// supersede corrects the tokens of a round in which several mutations replaced the value. They all share the version
// id, but only the last one's value remains. A client that wrote an earlier one gets spare, a stamp that is no
// record's token, so that its next cas cannot overwrite a value that it never saw.
func (f *fold) supersede(batch []*mutation, id record.Version, spare record.Stamp) {
	replaced := false
	for i := len(f.res) - 1; i >= 0; i-- {
		if replaced && f.res[i].CAS == id {
			f.res[i].CAS = spare
		}
		replaced = replaced || f.did[i] && !batch[i].yielded && f.res[i].Replaced()
	}
}
