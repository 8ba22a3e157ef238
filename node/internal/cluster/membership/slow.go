package membership

// SetSlow publishes whether this node's peers find it slow. Call it only while Run runs.
func (m *Membership) SetSlow(on bool) {
	m.members.slow.Store(on)
	m.members.update(m.options.Self.ID, func(o *member) { o.info.Slow = on })
	m.renew()
}
