// Package account stands in for a library whose types have a field tagged `json:"-"`.
package account

// User is a record with a secret in a nested struct.
type User struct {
	Name  string
	Login Login
}

// Login holds the secret.
type Login struct {
	Password string `json:"-"`
}
