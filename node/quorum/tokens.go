package quorum

import "kai/node/record"

// supersede corrects the tokens of a round in which several mutations replaced the value. They all share the version
// id, but only the last one's value remains. A client that wrote an earlier one gets spare, a stamp that is no
// record's token, so that its next cas cannot overwrite a value that it never saw.
func (f *fold) supersede(id record.Version, spare record.Stamp) {
	replaced := false
	for i := len(f.res) - 1; i >= 0; i-- {
		if replaced && f.res[i].CAS == id {
			f.res[i].CAS = spare
		}
		replaced = replaced || f.did[i] && f.res[i].Replaced()
	}
}
