module kai/node/e2e/clients/gomemcache

go 1.27.0

require (
	github.com/QuangTung97/go-memcache v0.3.5
	github.com/bradfitz/gomemcache v0.0.0-20260422231931-4d751bb6e37c
)
