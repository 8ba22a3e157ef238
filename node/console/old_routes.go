package console

import "net/http"

func sealing(mux *http.ServeMux, s Sealer) {
	mux.HandleFunc("POST /api/seal", action(sealHandler(s)))
	mux.HandleFunc("POST /api/settle", action(settleHandler(s)))
}

func restore(mux *http.ServeMux, to Restorer) {
	mux.HandleFunc("POST /api/restore", action(restoreHandler(to)))
	if to, ok := to.(SelectiveRestorer); ok {
		mux.HandleFunc("POST /api/restore/missing", action(restoreMissingHandler(to)))
		mux.HandleFunc("POST /api/restore/dry-run", action(restoreDryRunHandler(to)))
	}
}
