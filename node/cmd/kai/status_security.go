package main

import (
	"fmt"
	"time"

	"kai/node/console"
)

// expiryWarning is how long before its expiry a certificate is highlighted, as in the alert.
const expiryWarning = 14 * 24 * time.Hour

// security returns the lines of kai status about exposed ports, broken files and certificates.
func (p printer) security(s *console.Security, now time.Time) (facts [][2]string) {
	if s == nil {
		return nil
	}
	for _, port := range s.Ports {
		where := fmt.Sprintf("%s port %s", port.Name, port.Listen)
		if port.Exposed && !port.Protected {
			facts = append(facts, [2]string{"unprotected", p.bad(where+": "+port.Problem) + "; " + port.Fix})
		} else if port.Problem != "" {
			facts = append(facts, [2]string{"unencrypted", where + ": " + port.Problem + "; " + port.Fix})
		}
	}
	for _, f := range s.Files {
		if f.Error != "" {
			facts = append(facts, [2]string{"reload failed", p.bad(f.Error) + " (the previous contents stay in use)"})
		}
		if f.Expires == nil {
			continue
		}
		date := f.Expires.UTC().Format(time.RFC3339)
		line := f.Setting + " expires " + date
		if now.After(*f.Expires) {
			line = p.bad(f.Setting+" expired "+date) + "; renew it"
		} else if f.Expires.Sub(now) < expiryWarning {
			line = p.bad(line) + "; renew it"
		}
		facts = append(facts, [2]string{"certificate", line})
	}
	return facts
}
