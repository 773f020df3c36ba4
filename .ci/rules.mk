# Turns the rows of stages.mk into targets. .ci/run sets SELECTED to names of runs or stages.

stages :=
selected :=

stage = $(foreach name,$4,$(eval $(call stage-rule,$(name),$(strip $1),$(strip $2),$(strip $3))))

# selectors NAME RUN NEEDS are the names that select a stage. sdk selects all that use an SDK.
selectors = $1 $2 $(basename $1 $2) $(if $(filter gate,$2),full) $(if $(and $2,$(filter copy venv npm,$3)),sdk)

define stage-rule
stages += $1
phase.$1 := $2
run.$1 := $3
needs.$1 := $4
.PHONY: $1
$1: $4
	@.ci/stage $1 $2 $4
ifneq ($(filter $(call selectors,$1,$3,$4),$(SELECTED)),)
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
	@printf '%-26s %-7s %-19s %s\n' STAGE PHASE RUN NEEDS \
		$(foreach name,$(or $(selected),$(stages)),$(name) $(phase.$(name)) '$(run.$(name))' '$(needs.$(name))')
