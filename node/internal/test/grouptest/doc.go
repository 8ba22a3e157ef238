// Package grouptest is an Auto Scaling group for tests. Its instances run the AWS module's user data and real nodes,
// and all its cloud services are mocks on loopback. It needs Linux, bash, curl and jq, but no privileges.
package grouptest
