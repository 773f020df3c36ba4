# Turns the rows of stages.mk into targets. .ci/run sets SELECTED to names of runs or stages.

stages :=
selected :=

stage = $(eval $(call stage-rule,$(strip $1),$(strip $2),$(strip $3),$(strip $4)))

define stage-rule
stages += $1
phase.$1 := $2
runs.$1 := $3
needs.$1 := $4
.PHONY: $1
$1: $4
	@.ci/stage $1 $2 $4
ifneq ($(filter $1 $(basename $1) $3,$(SELECTED)),)
selected += $1
phase-$2: $1
endif
endef

.PHONY: phase-setup phase-static phase-shared phase-idle phase-paired phase-alone

.PHONY: print-selected print-setup print-table
print-selected:
	@echo $(selected)

print-setup:
	@echo $(foreach name,$(stages),$(if $(filter setup,$(phase.$(name))),$(name)))

print-table:
	@printf '%-26s %-7s %-16s %s\n' STAGE PHASE RUNS NEEDS \
		$(foreach name,$(or $(selected),$(stages)),$(name) $(phase.$(name)) '$(runs.$(name))' '$(needs.$(name))')
