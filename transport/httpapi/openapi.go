package httpapi

import (
	_ "embed"
	"net/http"
	"strconv"
)

// OpenAPIPath is the URL path of the OpenAPI document of the Jobs service.
const OpenAPIPath = Prefix + "openapi.json"

// openAPI is generated from the .proto files by "make generate".
//
//go:embed openapi.json
var openAPI []byte

// serveOpenAPI needs no credentials, because the document says nothing about the cluster.
func (h *handler) serveOpenAPI(w http.ResponseWriter, r *http.Request) {
	if h.admitSite(w, r) && admitMethod(w, r, "read the OpenAPI document with GET", http.MethodGet, http.MethodHead, http.MethodOptions) {
		w.Header().Set("Content-Length", strconv.Itoa(len(openAPI)))
		writeBody(w, http.StatusOK, openAPI)
	}
}
