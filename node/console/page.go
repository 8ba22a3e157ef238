package console

import (
	"embed"
	"io/fs"
	"net/http"
)

//go:embed page
var pageFiles embed.FS

func servePage(w http.ResponseWriter, r *http.Request) {
	page, _ := fs.Sub(pageFiles, "page") // fails only for an invalid path
	http.FileServerFS(page).ServeHTTP(w, r)
}

// isPageFile reports whether servePage has a file for a URL path. Only such paths are open without a token.
func isPageFile(path string) bool {
	info, err := fs.Stat(pageFiles, "page"+path)
	return path == "/" || err == nil && !info.IsDir()
}
