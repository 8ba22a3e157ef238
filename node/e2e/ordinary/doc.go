// Package ordinary compares how ordinary clients fare with a build, the release and memcached; see "Ordinary clients"
// in .ci/DESIGN.md.
package ordinary
