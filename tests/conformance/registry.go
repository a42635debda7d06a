// A registry for pulls only, with the images of images.tsv. Each node has it on its own loopback as the mirror of upstream's
// registry, so that tests keep their images' names and nodes really pull.

package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

const (
	mirrored  = "registry.k8s.io"
	mediaType = "application/vnd.oci.image."
	imagePath = "PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
)

var pulled = regexp.MustCompile(`^/v2/(?:.*/)?([^/]+)/(?:manifests|blobs)/([^/]+)$`)

type object = map[string]any

type blob struct {
	MediaType string `json:"mediaType"`
	Digest    string `json:"digest"`
	Size      int    `json:"size"`
	content   []byte
}

type registry struct {
	images [][]string
	lock   sync.Mutex
	// By digest; layers also by their name.
	blobs map[string]blob
}

func serveImages(lab string) error {
	images, err := readTable("images.tsv", 3)
	if err != nil {
		return err
	}
	registry := &registry{images: images, blobs: map[string]blob{}}
	runtimes, err := filepath.Glob(filepath.Join(lab, "node-*", "node", "containerd"))
	if err != nil || len(runtimes) == 0 {
		return cmp.Or(err, fmt.Errorf("no node in %s has a containerd", lab))
	}
	for _, folder := range runtimes {
		listener, err := listenBeside(filepath.Join(folder, "pid"))
		if err != nil {
			return err
		}
		go func() { log.Fatal(http.Serve(listener, registry)) }()
		hosts := filepath.Join(folder, "certs.d", mirrored, "hosts.toml")
		text := fmt.Appendf(nil, "server = \"http://%[1]s\"\n[host.\"http://%[1]s\"]\n", listener.Addr())
		if err := cmp.Or(os.MkdirAll(filepath.Dir(hosts), 0o755), os.WriteFile(hosts, text, 0o644)); err != nil {
			return err
		}
	}
	return nil
}

// listenBeside listens on loopback in the network namespace of a process.
func listenBeside(pidFile string) (listener net.Listener, err error) {
	pid, err := os.ReadFile(pidFile)
	if err != nil {
		return nil, err
	}
	namespace, err := os.Open(fmt.Sprintf("/proc/%s/ns/net", pid))
	if err != nil {
		return nil, err
	}
	defer namespace.Close()
	var inside sync.WaitGroup
	inside.Go(func() {
		// Never unlocked: nothing else must run on a thread that has moved.
		runtime.LockOSThread()
		if err = unix.Setns(int(namespace.Fd()), unix.CLONE_NEWNET); err == nil {
			listener, err = net.Listen("tcp", "127.0.0.1:0")
		}
	})
	inside.Wait()
	return listener, err
}

func (r *registry) ServeHTTP(answer http.ResponseWriter, request *http.Request) {
	found, err := r.find(request.URL.Path)
	if err != nil {
		log.Print("registry: ", err)
		http.Error(answer, err.Error(), http.StatusNotFound)
		return
	}
	answer.Header().Set("Content-Type", found.MediaType)
	answer.Header().Set("Docker-Content-Digest", found.Digest)
	http.ServeContent(answer, request, "", time.Time{}, bytes.NewReader(found.content))
}

func (r *registry) find(path string) (blob, error) {
	r.lock.Lock()
	defer r.lock.Unlock()
	if parts := pulled.FindStringSubmatch(path); parts != nil {
		name, reference := parts[1], parts[2]
		if found, is := r.blobs[reference]; is {
			return found, nil
		}
		for _, image := range r.images {
			if image[0] == name {
				return r.manifest(reference, strings.Fields(image[1]), image[2])
			}
		}
	}
	return blob{}, fmt.Errorf("images.tsv has nothing for %s", path)
}

func (r *registry) manifest(tag string, names []string, configured string) (blob, error) {
	// The label makes each tag an image of its own, as tests that change a pod's image expect.
	config := object{"Env": []string{imagePath}, "Labels": object{"tag": tag}}
	if err := json.Unmarshal([]byte(configured), &config); err != nil {
		return blob{}, fmt.Errorf("images.tsv: %s: %w", configured, err)
	}
	var layers []blob
	var digests []string
	for _, name := range names {
		if _, is := r.blobs[name]; !is {
			content, err := os.ReadFile(inSuite(name + ".tar"))
			if err != nil {
				return blob{}, err
			}
			r.blobs[name] = r.add("layer.v1.tar", content)
		}
		layers, digests = append(layers, r.blobs[name]), append(digests, r.blobs[name].Digest)
	}
	described, err := json.Marshal(object{
		"os": "linux", "architecture": runtime.GOARCH, "config": config, "rootfs": object{"type": "layers", "diff_ids": digests},
	})
	if err != nil {
		return blob{}, err
	}
	manifest, err := json.Marshal(object{"schemaVersion": 2, "config": r.add("config.v1+json", described), "layers": layers})
	return r.add("manifest.v1+json", manifest), err
}

func (r *registry) add(kind string, content []byte) blob {
	added := blob{mediaType + kind, "sha256:" + digest(content), len(content), content}
	r.blobs[added.Digest] = added
	return added
}
