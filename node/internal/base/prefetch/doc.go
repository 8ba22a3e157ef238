// Package prefetch asks the processor to load memory into its cache. Its functions do not wait, and accept any address.
package prefetch
