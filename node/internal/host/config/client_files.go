package config

import (
	"crypto/x509"
	"errors"
	"slices"
	"time"

	"kai/node/internal/base/secure"
	"kai/node/internal/frontend/memcache"
	"kai/node/internal/frontend/users"
)

// ClientSecurity reads the client port's certificates and users. They follow their files while files runs.
func (c Config) ClientSecurity(files *secure.Watcher) (memcache.Security, error) {
	s := memcache.Security{
		TLSOptional: c.TLSMode.Optional(), ClientCertOptional: c.TLSClientCertMode.Optional(),
		AuthOptional: c.AuthMode.Optional(),
	}
	if c.TLSCertFile != "" {
		pair, err := secure.WatchKeyPair(secure.File{Variable: "KAI_TLS_CERT_FILE", Path: c.TLSCertFile},
			secure.File{Variable: "KAI_TLS_KEY_FILE", Path: c.TLSKeyFile})
		if err != nil {
			return s, err
		}
		files.Add(pair)
		s.Certificate = pair.Get
	}
	if c.TLSClientCAFile != "" {
		pool, err := secure.WatchCertPool(secure.File{Variable: "KAI_TLS_CLIENT_CA_FILE", Path: c.TLSClientCAFile})
		if err != nil {
			return s, err
		}
		files.Add(pool)
		s.ClientCAs = func() *x509.CertPool { return *pool.Get() }
	}
	if c.AuthFile != "" {
		table, err := secure.Watch(usersParser(c.Expiration), secure.File{Variable: authFile, Path: c.AuthFile})
		if err != nil {
			return s, err
		}
		files.Add(table)
		s.Users = func() *users.Table { return *table.Get() }
	}
	return s, nil
}

// usersParser returns a function that parses successive versions of one user file.
func usersParser(expiration bool) func([][]byte) (*users.Table, time.Time, error) {
	var latest *users.Table
	return func(contents [][]byte) (*users.Table, time.Time, error) {
		table, err := users.Parse(contents[0])
		if err != nil {
			return nil, time.Time{}, err
		}
		if !expiration && slices.ContainsFunc(table.All(), func(u *users.User) bool { return u.MaxExpiry != 0 }) {
			return nil, time.Time{}, errors.New("a limit of a user's expiry needs expiry times; " +
				"set KAI_EXPIRATION=true on all nodes, or remove that rule")
		}
		table.Inherit(latest)
		latest = table
		return table, time.Time{}, nil
	}
}
