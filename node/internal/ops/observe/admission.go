package observe

// admission emits the memory budget and what clients wait for.
func (s scrape) admission() {
	if b := s.o.Budget; b.Limit > 0 {
		s.emit("memory_limit_bytes", float64(b.Limit))
		b.Shares(func(name string, bytes int64) { s.emit("memory_budget_bytes", float64(bytes), name) })
	}
	for _, a := range s.o.Admission() {
		s.emit("admission_waiting", float64(a.Waiting), a.Cause)
		s.emit("admission_wait_seconds_total", a.Waited.Seconds(), a.Cause)
		s.emit("admission_refused_total", float64(a.Refused), a.Cause)
		if a.Limit > 0 {
			s.emit("admission_bytes", float64(a.Bytes), a.Cause)
			s.emit("admission_limit_bytes", float64(a.Limit), a.Cause)
		}
	}
	bytes, waiting := s.o.Buffers()
	s.emit("admission_waiting", float64(waiting), "requests")
	s.emit("admission_bytes", float64(bytes), "requests")
	s.emit("admission_limit_bytes", float64(s.o.Budget.Requests), "requests")
	s.emit("store_backlogged", oneIf(s.o.Store.Backlogged()))
}
