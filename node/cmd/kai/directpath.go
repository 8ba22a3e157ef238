//go:build disable_grpc_modules

package main

import "os"

// Release builds leave out the 12 MB that Cloud Storage needs for direct connectivity. A bucket URL with grpc=true must
// therefore use the ordinary endpoint.
func init() { _ = os.Setenv("GOOGLE_CLOUD_DISABLE_DIRECT_PATH", "true") }
