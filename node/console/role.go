package console

// role is what a route requires of its caller. A route with any other value is not served.
type role string

const (
	// roleOpen needs no credential.
	roleOpen role = "open"
	// roleRead needs either token, if the node has one.
	roleRead role = "read"
	// roleAdmin needs the admin token, if the node has a token. Every route that is not a GET has at least this role.
	roleAdmin role = "admin"
	// roleKeys reveals keys or values. It needs the admin token or, on a node without tokens, a local caller.
	roleKeys role = "keys"
)

// Session tells a caller what it may do. On a node with tokens, a caller without a valid one gets 401 instead.
type Session struct {
	// Role is "admin" or "read" for the token that the caller sent, or "anonymous" on a node without tokens.
	Role string `json:"role"`
	// CanChange says whether the console may send POST requests. If not, ChangeRefusal names the fix.
	CanChange     bool   `json:"can_change"`
	ChangeRefusal string `json:"change_refusal,omitempty"`
	// CanReadKeys says whether the caller may use routes that reveal keys. If not, KeysRefusal names the fix.
	CanReadKeys bool   `json:"can_read_keys"`
	KeysRefusal string `json:"keys_refusal,omitempty"`
}
