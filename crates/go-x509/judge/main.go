// The judge of ../tests/chains: verifies certificates as etcd does, with Go's crypto/x509.
//
// It reads batches from standard input, each with its number of cases before them, and answers each batch when it has
// read all of it. Numbers are big-endian. A text has its length before it; a list has its number of texts.
package main

import (
	"bufio"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"encoding/hex"
	"encoding/pem"
	"fmt"
	"io"
	"os"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

type testCase struct {
	now     time.Time
	file    []byte
	name    string
	shown   [][]byte
	allowed [][]byte
	// revocations is a revocation list that has nothing to do with the rest.
	revocations []byte
}

// An empty error means that the certificate, or the file, is accepted.
type verdict struct {
	file, leaf string
	// content has the fields of the leaf.
	content, client, server string
	list                    string
	// revoked has the serial numbers of the list.
	revoked string
	allowed []string
}

func main() {
	in, out := bufio.NewReaderSize(os.Stdin, 1<<20), bufio.NewWriterSize(os.Stdout, 1<<20)
	for {
		var head [4]byte
		if _, err := io.ReadFull(in, head[:]); err == io.EOF {
			return
		} else if err != nil {
			fail(err)
		}
		cases := make([]testCase, binary.BigEndian.Uint32(head[:]))
		for i := range cases {
			cases[i] = readCase(in)
		}
		for _, v := range judgeAll(cases) {
			for _, text := range append([]string{v.file, v.leaf, v.content, v.client, v.server, v.list, v.revoked}, v.allowed...) {
				out.Write(binary.BigEndian.AppendUint32(nil, uint32(len(text))))
				out.WriteString(text)
			}
		}
		if err := out.Flush(); err != nil {
			fail(err)
		}
	}
}

func fail(err error) {
	fmt.Fprintln(os.Stderr, "judge:", err)
	os.Exit(1)
}

func readNumber(in io.Reader) uint32 {
	var number [4]byte
	if _, err := io.ReadFull(in, number[:]); err != nil {
		fail(err)
	}
	return binary.BigEndian.Uint32(number[:])
}

func readText(in io.Reader) []byte {
	text := make([]byte, readNumber(in))
	if _, err := io.ReadFull(in, text); err != nil {
		fail(err)
	}
	return text
}

func readList(in io.Reader) [][]byte {
	list := make([][]byte, readNumber(in))
	for i := range list {
		list[i] = readText(in)
	}
	return list
}

func readCase(in io.Reader) testCase {
	seconds := int64(readNumber(in))<<32 | int64(readNumber(in))
	return testCase{
		now:         time.Unix(seconds, 0).UTC(),
		file:        readText(in),
		name:        string(readText(in)),
		shown:       readList(in),
		allowed:     readList(in),
		revocations: readText(in),
	}
}

func judgeAll(cases []testCase) []verdict {
	verdicts := make([]verdict, len(cases))
	var next atomic.Int64
	var workers sync.WaitGroup
	for range runtime.GOMAXPROCS(0) {
		workers.Go(func() {
			for {
				i := int(next.Add(1)) - 1
				if i >= len(cases) {
					return
				}
				verdicts[i] = judge(cases[i])
			}
		})
	}
	workers.Wait()
	return verdicts
}

func judge(c testCase) (v verdict) {
	v.allowed = make([]string, len(c.allowed))
	if leaf, err := x509.ParseCertificate(c.shown[0]); err != nil {
		v.leaf = err.Error()
	} else {
		v.content = content(leaf)
		for i, name := range c.allowed {
			v.allowed[i] = text(leaf.VerifyHostname(string(name)))
		}
	}
	if list, err := x509.ParseRevocationList(c.revocations); err != nil {
		v.list = err.Error()
	} else {
		serials := make([]string, len(list.RevokedCertificateEntries))
		for i, entry := range list.RevokedCertificateEntries {
			serials[i] = hex.EncodeToString(entry.SerialNumber.Bytes())
		}
		v.revoked = strings.Join(serials, " ")
	}
	roots, err := readRoots(c.file)
	if err != nil {
		v.file = err.Error()
		return v
	}
	v.client = text(verify(c.shown, "client", x509.VerifyOptions{
		Roots:       roots,
		CurrentTime: c.now,
		KeyUsages:   []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}))
	v.server = text(verify(c.shown, "server", x509.VerifyOptions{
		Roots:       roots,
		CurrentTime: c.now,
		DNSName:     c.name,
	}))
	return v
}

func content(c *x509.Certificate) string {
	addresses := make([]string, len(c.IPAddresses))
	for i, address := range c.IPAddresses {
		addresses[i] = address.String()
	}
	return fmt.Sprintf("%s|%x|%s|%s|%d|%d", c.Subject.CommonName, c.SerialNumber.Bytes(), strings.Join(c.DNSNames, " "),
		strings.Join(addresses, " "), c.NotBefore.Unix(), c.NotAfter.Unix())
}

func text(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

// readRoots reads the trusted authorities as etcd's client/pkg/tlsutil does: every block has to be a certificate, whatever
// its name.
func readRoots(file []byte) (*x509.CertPool, error) {
	roots := x509.NewCertPool()
	for {
		var block *pem.Block
		if block, file = pem.Decode(file); block == nil {
			return roots, nil
		}
		certificate, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, err
		}
		roots.AddCert(certificate)
	}
}

// verify does what crypto/tls does with the certificates of the other side, processCertsFromClient in a server and
// verifyServerCertificate in a client.
func verify(shown [][]byte, side string, options x509.VerifyOptions) (err error) {
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("panic: %v", cause)
		}
	}()
	var leaf *x509.Certificate
	options.Intermediates = x509.NewCertPool()
	for _, der := range shown {
		certificate, err := x509.ParseCertificate(der)
		if err != nil && side == "client" {
			return fmt.Errorf("tls: failed to parse client certificate: %w", err)
		} else if err != nil {
			return fmt.Errorf("tls: failed to parse certificate from server: %w", err)
		}
		if key, ok := certificate.PublicKey.(*rsa.PublicKey); ok && key.N.BitLen() > 8192 {
			return fmt.Errorf("tls: %s sent certificate containing RSA key larger than 8192 bits", side)
		}
		if leaf == nil {
			leaf = certificate
		} else {
			options.Intermediates.AddCert(certificate)
		}
	}
	if _, err := leaf.Verify(options); err != nil {
		return &tls.CertificateVerificationError{Err: err}
	}
	switch leaf.PublicKey.(type) {
	case *ecdsa.PublicKey, *rsa.PublicKey, ed25519.PublicKey:
		return nil
	}
	if side == "client" {
		return fmt.Errorf("tls: client certificate contains an unsupported public key of type %T", leaf.PublicKey)
	}
	return fmt.Errorf("tls: server's certificate contains an unsupported type of public key: %T", leaf.PublicKey)
}
