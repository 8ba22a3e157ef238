package observe

// clientCensus reports how clients connect, which shows when all of them have moved to TLS and passwords.
func (s scrape) clientCensus() {
	s.o.Clients.Census(func(transport, auth string, open, total int64) {
		s.emit("client_connections", float64(open), transport, auth)
		s.emit("client_connections_total", float64(total), transport, auth)
	})
}
