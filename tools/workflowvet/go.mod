// This is a module of its own, so that golang.org/x/tools stays out of applications' module graphs.
module github.com/holdfast-registry/holdfast/tools/workflowvet

go 1.27.5

require golang.org/x/tools v0.54.0
