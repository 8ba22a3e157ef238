package users

// Connections returns how many connections the account has on this node.
func (a *Account) Connections() int64 { return a.connections.count() }
