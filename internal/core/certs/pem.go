package certs

import (
	"bytes"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/userinput"
)

// maxFileBytes limits the size of a PEM file, which is normally a few kilobytes.
const maxFileBytes = 1 << 20

// readFile drops every byte order mark, because a CA is replaced by appending one file to another.
func readFile(path string) ([]byte, error) {
	text, err := userinput.ReadFile(path, maxFileBytes)
	return bytes.ReplaceAll(text, []byte("\ufeff"), nil), err
}

// ErrOnlyKey is returned for a file that holds a private key and no certificate.
var ErrOnlyKey = errors.New("found a private key but no certificate")

// ReadCertificates returns the certificates in a file, or [ErrOnlyKey] if it holds only a key.
func ReadCertificates(path string) ([]*x509.Certificate, error) {
	raw, err := readFile(path)
	if err != nil {
		return nil, err
	}
	return parseCertificates(path, raw)
}

func parseCertificates(path string, raw []byte) ([]*x509.Certificate, error) {
	// A bundle that silently lost a CA would fail only once the certificates of that CA are in use.
	if err := checkBlocks(path, raw); err != nil {
		return nil, err
	}
	var found []*x509.Certificate
	for block, rest := pem.Decode(raw); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" {
			continue
		}
		c, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
		found = append(found, c)
	}
	if len(found) > 0 {
		if before, _, mixed := bytes.Cut(raw, []byte{0}); mixed {
			return nil, fmt.Errorf("%s: line %d: a part of the file is UTF-16: save each part as UTF-8, and join them again", path, 1+bytes.Count(before, []byte("\n")))
		}
		return found, nil
	}
	if keyBlock(raw) != nil {
		return nil, fmt.Errorf("%s: %w", path, ErrOnlyKey)
	}
	return nil, fmt.Errorf("%s holds no certificate: it must be a PEM file with \"BEGIN CERTIFICATE\"", path)
}

// keyBlock returns the first private key, or nil.
func keyBlock(raw []byte) *pem.Block {
	block, rest := pem.Decode(raw)
	for block != nil && !strings.HasSuffix(block.Type, "PRIVATE KEY") {
		block, rest = pem.Decode(rest)
	}
	return block
}

// checkKey rejects a file without a usable private key, so that it is not reported as a mismatch.
func checkKey(path string, raw []byte) error {
	block := keyBlock(raw)
	if block == nil {
		if err := checkBlocks(path, raw); err != nil {
			return err
		}
		return fmt.Errorf("%s holds no private key: it must be a PEM file with \"BEGIN PRIVATE KEY\"", path)
	}
	if block.Type == "ENCRYPTED PRIVATE KEY" || block.Headers["DEK-Info"] != "" {
		return fmt.Errorf("%s is protected by a passphrase: decrypt it with `openssl pkey`", path)
	}
	return nil
}

// checkBlocks names the first block that [pem.Decode] skips, unless it is commented out.
func checkBlocks(path string, raw []byte) error {
	const begin = "-----BEGIN "
	parts := bytes.Split(raw, []byte(begin))
	line := 1
	for i, part := range parts[1:] {
		before := parts[i]
		line += bytes.Count(before, []byte("\n"))
		indent := before[bytes.LastIndexByte(before, '\n')+1:]
		block, _ := pem.Decode(append([]byte(begin), part...))
		if (block == nil || len(indent) > 0) && !bytes.HasPrefix(indent, []byte("#")) {
			return fmt.Errorf("%s: line %d: the PEM block is indented, incomplete or damaged: copy it again, with its line breaks", path, line)
		}
	}
	return nil
}
