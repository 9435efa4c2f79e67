package main

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"math/big"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

// A deployment is the processes, cgroups and mounts of one plan on one server.
type deployment struct {
	etcd, directory string
	endpoints       []string
	tls             *tls.Config
	cleanups        []func()
}

func (d *deployment) later(cleanup func()) { d.cleanups = append(d.cleanups, cleanup) }

func (d *deployment) close() {
	for _, cleanup := range slices.Backward(d.cleanups) {
		cleanup()
	}
}

// Below the ephemeral range, so that no outgoing connection takes a port before its server has started.
var lastPort = 20_000 + os.Getpid()%100*100

func freeAddress() string {
	for {
		lastPort = 20_000 + (lastPort+1)%10_000
		if listener, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", lastPort)); err == nil {
			listener.Close()
			return listener.Addr().String()
		}
	}
}

func (d *deployment) start(ctx context.Context, p plan) error {
	scheme, security := "http://", []string(nil)
	if p.Access == "certificate" {
		file, err := d.makeCertificate()
		if err != nil {
			return err
		}
		scheme = "https://"
		security = []string{"--cert-file", file, "--key-file", file + ".key", "--trusted-ca-file", file, "--client-cert-auth"}
	}
	var cluster, listened, advertised []string
	for i := range p.Machines {
		listened = append(listened, freeAddress())
		advertised = append(advertised, "http://"+d.relay(listened[i], time.Duration(p.PeerDelayMs)*time.Millisecond, 0))
		cluster = append(cluster, fmt.Sprintf("m%d=%s", i, advertised[i]))
	}
	for i, machine := range p.Machines {
		name, client, state := fmt.Sprint("m", i), freeAddress(), "new"
		if i == p.voters() {
			state = "existing"
			err := d.insist(ctx, func(ctx context.Context, c *clientv3.Client) error {
				_, err := c.MemberAddAsLearner(ctx, advertised[i:i+1])
				return err
			})
			if err != nil {
				return err
			}
		} else {
			d.endpoints = append(d.endpoints, client)
		}
		wrapper, err := d.confine(name, machine)
		if err != nil {
			return err
		}
		err = d.spawn(name, slices.Concat(wrapper, []string{d.etcd, "--name", name, "--data-dir", filepath.Join(d.directory, name, "data"),
			"--listen-client-urls", scheme + client, "--advertise-client-urls", scheme + client,
			"--listen-peer-urls", "http://" + listened[i], "--initial-advertise-peer-urls", advertised[i],
			"--initial-cluster", strings.Join(cluster[:max(p.voters(), i+1)], ","), "--initial-cluster-state", state,
			"--strict-reconfig-check=false"}, security))
		if err != nil {
			return err
		}
	}
	if p.Access == "proxy" {
		proxy := freeAddress()
		err := d.spawn("proxy", []string{d.etcd, "grpc-proxy", "start", "--listen-addr", proxy,
			"--endpoints", strings.Join(d.endpoints, ","), "--data-dir", filepath.Join(d.directory, "proxy")})
		if err != nil {
			return err
		}
		d.endpoints = []string{proxy}
	}
	if p.HasNeighbour {
		if err := d.spawn("neighbour", []string{"sh", "-c", "while :; do :; done"}); err != nil {
			return err
		}
	}
	return d.insist(ctx, func(ctx context.Context, c *clientv3.Client) error {
		_, err := c.Put(ctx, "/started", "")
		return err
	})
}

func (d *deployment) insist(ctx context.Context, call func(context.Context, *clientv3.Client) error) (err error) {
	client := d.connect(d.endpoints)
	for end := time.Now().Add(time.Minute); time.Now().Before(end) && ctx.Err() == nil; time.Sleep(200 * time.Millisecond) {
		attempt, cancel := context.WithTimeout(ctx, 2*time.Second)
		err = call(attempt, client)
		if cancel(); err == nil {
			return nil
		}
	}
	return fmt.Errorf("the cluster does not start: %w", err)
}

func (d *deployment) connect(endpoints []string) *clientv3.Client {
	client, err := clientv3.New(clientv3.Config{Endpoints: endpoints, TLS: d.tls, Logger: zap.NewNop()})
	if err != nil {
		// Without a dial timeout, only an invalid configuration fails.
		panic(err)
	}
	d.later(func() { client.Close() })
	return client
}

func (d *deployment) spawn(name string, args []string) error {
	log, err := os.Create(filepath.Join(d.directory, name+".log"))
	if err != nil {
		return err
	}
	defer log.Close()
	command := exec.Command(args[0], args[1:]...)
	command.Stderr = log
	if err := command.Start(); err != nil {
		return err
	}
	d.later(func() { command.Process.Kill(); command.Wait() })
	return nil
}

// confine prepares a member's volume and cgroups, and returns the command that enters them.
func (d *deployment) confine(name string, m machine) (wrapper []string, err error) {
	volume := filepath.Join(d.directory, name)
	if err := os.Mkdir(volume, 0o700); err != nil {
		return nil, err
	}
	d.later(func() { os.RemoveAll(volume) })
	if m.VolumeMiB > 0 {
		script := `mkfs.ext4 -q -m 0 "$0.image" "$1" && mount -o loop "$0.image" "$0"; status=$?; rm -f "$0.image"; exit $status`
		if output, err := exec.Command("sh", "-c", script, volume, fmt.Sprint(m.VolumeMiB, "M")).CombinedOutput(); err != nil {
			return nil, fmt.Errorf("mounting a volume: %s", output)
		}
		d.later(func() { exec.Command("umount", volume).Run() })
	}
	// Each limit has a file in version 2 of cgroups, and one in version 1.
	limits := []struct {
		amount         int
		parent, v2, v1 string
	}{{m.MemoryMiB << 20, *cgroup, "memory.max", "memory.limit_in_bytes"}, {m.CPUPercent * 1000, *cpuCgroup, "cpu.max", "cpu.cfs_quota_us"}}
	groups := map[string]string{}
	for _, limit := range limits {
		if limit.amount == 0 {
			continue
		}
		if groups[limit.parent] == "" {
			group, err := os.MkdirTemp(limit.parent, "deployment")
			if err != nil {
				return nil, err
			}
			d.later(func() { os.Remove(group) })
			groups[limit.parent] = group
			wrapper = append(wrapper, "sh", "-c", `echo $$ >"$0/cgroup.procs" && exec "$@"`, group)
		}
		write := func(file string) error {
			return os.WriteFile(filepath.Join(groups[limit.parent], file), fmt.Append(nil, limit.amount), 0)
		}
		if write(limit.v2) != nil && write(limit.v1) != nil {
			return nil, fmt.Errorf("%s has neither %s nor %s", limit.parent, limit.v2, limit.v1)
		}
	}
	return wrapper, nil
}

// makeCertificate returns the file of a self-signed certificate for the CA, the servers and the clients. That of its key
// ends with ".key".
func (d *deployment) makeCertificate() (string, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return "", err
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "shared"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour), IsCA: true, BasicConstraintsValid: true,
		KeyUsage:    x509.KeyUsageCertSign | x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	certificate, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	encodedKey, keyErr := x509.MarshalPKCS8PrivateKey(key)
	if err := errors.Join(err, keyErr); err != nil {
		return "", err
	}
	public := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate})
	d.tls = &tls.Config{RootCAs: x509.NewCertPool(), Certificates: []tls.Certificate{{Certificate: [][]byte{certificate}, PrivateKey: key}}}
	d.tls.RootCAs.AppendCertsFromPEM(public)
	file := filepath.Join(d.directory, "shared.pem")
	private := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: encodedKey})
	return file, errors.Join(os.WriteFile(file, public, 0o600), os.WriteFile(file+".key", private, 0o600))
}

// relay returns an address that leads to target, with a delay in both directions, and a rate for the responses.
func (d *deployment) relay(target string, delay time.Duration, bytesPerSecond int) string {
	if delay == 0 && bytesPerSecond == 0 {
		return target
	}
	listener, err := net.Listen("tcp", freeAddress())
	if err != nil {
		panic(err)
	}
	d.later(func() { listener.Close() })
	go func() {
		for {
			near, err := listener.Accept()
			if err != nil {
				return
			}
			far, err := net.Dial("tcp", target)
			if err != nil {
				near.Close()
				continue
			}
			go carry(far, near, delay, 0)
			go carry(near, far, delay, bytesPerSecond)
		}
	}()
	return listener.Addr().String()
}

func carry(to io.WriteCloser, from io.ReadCloser, delay time.Duration, bytesPerSecond int) {
	type packet struct {
		due  time.Time
		data []byte
	}
	packets := make(chan packet, 1+int(delay.Milliseconds())*16)
	go func() {
		defer close(packets)
		for buffer := make([]byte, 64<<10); ; {
			length, err := from.Read(buffer)
			if err != nil {
				return
			}
			packets <- packet{time.Now().Add(delay), slices.Clone(buffer[:length])}
		}
	}()
	for packet := range packets {
		time.Sleep(time.Until(packet.due))
		if _, err := to.Write(packet.data); err != nil {
			from.Close()
		} else if bytesPerSecond > 0 {
			time.Sleep(time.Second * time.Duration(len(packet.data)) / time.Duration(bytesPerSecond))
		}
	}
	to.Close()
}
