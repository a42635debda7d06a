package main

import (
	"io"
	"log"
	"net"
	"os"
	"runtime"

	"golang.org/x/sys/unix"
)

// Where each member listens for clients, inside its own network namespace.
const memberAddress = "127.0.0.1:2379"

// forward returns a local endpoint that leads to the member in a network namespace. Clients thus reach a member that is
// partitioned from its peers, which is when it could serve stale data. Upstream's recording client takes no dialer.
func forward(namespacePath string) (string, error) {
	namespace, err := os.Open(namespacePath)
	if err != nil {
		return "", err
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}

	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				log.Fatalf("accept a client of %s: %v", namespacePath, err)
			}
			go relay(client, namespace)
		}
	}()
	return "http://" + listener.Addr().String(), nil
}

func relay(client net.Conn, namespace *os.File) {
	// Never unlocked, so the thread exits with this goroutine and no other goroutine runs in the namespace.
	runtime.LockOSThread()
	if err := unix.Setns(int(namespace.Fd()), unix.CLONE_NEWNET); err != nil {
		log.Fatalf("enter %s: %v", namespace.Name(), err)
	}

	member, err := net.Dial("tcp", memberAddress)
	if err != nil {
		// The member is down, and the client will reconnect.
		client.Close()
		return
	}

	go copyAndClose(member, client)
	go copyAndClose(client, member)
}

// copyAndClose passes an error on as a closed connection.
func copyAndClose(to, from net.Conn) {
	_, _ = io.Copy(to, from)
	to.Close()
}
