# Run by `make generate`. The plugins are local, so generating needs no network
# once the modules are downloaded.
version: v2
clean: false
plugins:
  # protoc-gen-go comes from the main module graph, so the generator and the
  # runtime always have the same version.
  - local: ["go", "run", "google.golang.org/protobuf/cmd/protoc-gen-go"]
    out: transport/pb
    opt: module=github.com/holdfast-registry/holdfast/transport/pb
  - local: ["go", "run", "-modfile=tools/go.mod", "google.golang.org/grpc/cmd/protoc-gen-go-grpc"]
    out: transport/pb
    opt: module=github.com/holdfast-registry/holdfast/transport/pb
inputs:
  - directory: transport/pb
