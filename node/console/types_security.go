package console

import "time"

// Security says how a node's ports are protected.
type Security struct {
	// Ports are the client, peer, gossip and admin ports, in that order.
	Ports []PortSecurity `json:"ports"`
	// Files are the certificates and user lists that the node reloads when they change.
	Files []ReloadedFile `json:"files,omitempty"`
}

// PortSecurity describes one port. It calls for a warning if it is Exposed and not Protected, and for a note if it is
// Protected and has a Problem.
type PortSecurity struct {
	// Name is client, peer, gossip or admin.
	Name   string `json:"name"`
	Listen string `json:"listen"`
	// Exposed means that the port listens beyond loopback.
	Exposed bool `json:"exposed"`
	// Protected means that every caller needs a credential.
	Protected bool `json:"protected"`
	// Encrypted means that the port accepts no plaintext.
	Encrypted bool `json:"encrypted"`
	// Problem and Fix are set for an exposed port that is not both protected and encrypted.
	Problem string `json:"problem,omitempty"`
	Fix     string `json:"fix,omitempty"`
}

// ReloadedFile is the state of a file, or of a certificate with its key, that the node reloads.
type ReloadedFile struct {
	// Setting is the variable that names the file.
	Setting string `json:"setting"`
	// Error says why the file cannot be loaded. The node then keeps using the previous contents.
	Error string `json:"error,omitempty"`
	// Expires is the end of the validity of the certificate in use.
	Expires *time.Time `json:"expires,omitempty"`
}

// Session tells a caller what it may do. A caller who may not even read gets 401 or 403 instead.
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
