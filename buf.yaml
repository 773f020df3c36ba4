version: v2
modules:
  - path: transport/pb
lint:
  use:
    - STANDARD
    # Users of other languages read the .proto files instead of the Go docs.
    - COMMENT_ENUM
    - COMMENT_MESSAGE
    - COMMENT_RPC
    - COMMENT_SERVICE
  except:
    # The services are named after the Go interfaces that they expose
    # (registry.Registry, registry.Admin), so that one search finds both.
    - SERVICE_SUFFIX
breaking:
  use:
    - FILE
    # A field that no guide shows may go, if neither its number nor its name can be used again.
    - FIELD_NO_DELETE_UNLESS_NAME_RESERVED
    - FIELD_NO_DELETE_UNLESS_NUMBER_RESERVED
  except:
    - FIELD_NO_DELETE
