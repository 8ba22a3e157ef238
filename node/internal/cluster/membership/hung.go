package membership

// SetHung publishes whether this node's disk has stopped responding. Call it only while Run runs.
func (m *Membership) SetHung(on bool) {
	m.members.hung.Store(on)
	m.members.update(m.options.Self.ID, func(o *member) { o.info.Hung = on })
	m.renew()
}
