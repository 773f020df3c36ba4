package registry

import "errors"

// ErrorJSON is the JSON representation of an [Error].
type ErrorJSON struct {
	Code     string `json:"code"`
	Message  string `json:"message"`
	Definite bool   `json:"definite"`
	Fields
}

// ErrorToJSON returns the JSON representation of err, which may be of any type.
func ErrorToJSON(err error) ErrorJSON {
	form := ErrorJSON{Code: CodeOf(err).String(), Message: err.Error(), Definite: IsDefinite(err)}
	if refusal, ok := errors.AsType[*Error](err); ok {
		form.Fields = refusal.Fields
	}
	return form
}
