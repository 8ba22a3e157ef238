package observe

// security emits the protection of the ports, the wrong tokens, and the state of reloaded files.
func (s scrape) security() {
	s.emit("admin_auth_failures_total", float64(s.o.WrongTokens()))
	state := s.o.Security()
	for _, p := range state.Ports {
		s.emit("port_unprotected", oneIf(p.Exposed && !p.Protected), p.Name)
	}
	for _, f := range state.Files {
		s.emit("file_reload_failing", oneIf(f.Error != ""), f.Setting)
		if f.Expires != nil {
			s.emit("certificate_expiry_timestamp_seconds", float64(f.Expires.Unix()), f.Setting)
		}
	}
}
