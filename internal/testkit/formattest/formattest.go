// Package formattest lets tests write states of a storage format that is no longer served. Old logs
// still replay through that format's rules, and old rows keep their shape.
package formattest

import (
	"reflect"
	"strconv"
	"strings"

	"github.com/holdfast-registry/holdfast/fsm"
)

// Downgrade returns a command as a leader at the machine's format would have proposed it: without the
// fields of later formats. At a format that is served, it returns the command unchanged.
func Downgrade(machine *fsm.Machine, command fsm.Command) (fsm.Command, error) {
	var format uint32
	machine.Read(func(v fsm.View) { format = v.Position().Format })
	if format >= fsm.OldestServedFormat {
		return command, nil
	}
	batch, ok := command.Body.(*fsm.Batch)
	if !ok {
		return withoutLaterFields(command, format), nil
	}
	var operations []fsm.Command
	for _, operation := range batch.Commands() {
		operations = append(operations, withoutLaterFields(operation, format))
	}
	var err error
	command.Body, err = machine.NewBatch(operations)
	return command, err
}

func withoutLaterFields(command fsm.Command, format uint32) fsm.Command {
	command.Body = copyAt(reflect.ValueOf(command.Body), format).Interface().(fsm.Body)
	return command
}

// copyAt copies the stored fields that a format has. A command may share memory with the state, so
// nothing is changed in place.
func copyAt(value reflect.Value, format uint32) reflect.Value {
	copied := reflect.New(value.Type()).Elem()
	copied.Set(value)
	switch kind := value.Kind(); {
	case kind == reflect.Pointer && !value.IsNil():
		copied.Set(copyAt(value.Elem(), format).Addr())
	case kind == reflect.Slice && !value.IsNil() && value.Type().Elem().Kind() != reflect.Uint8:
		copied.Set(reflect.MakeSlice(value.Type(), 0, value.Len()))
		for _, element := range value.Seq2() {
			copied.Set(reflect.Append(copied, copyAt(element, format)))
		}
	case kind == reflect.Struct:
		for field, fieldValue := range copied.Fields() {
			switch {
			case firstFormatOf(field) > format:
				fieldValue.SetZero()
			case field.IsExported():
				fieldValue.Set(copyAt(fieldValue, format))
			}
		}
	}
	return copied
}

// firstFormatOf returns the format in a field's tag, or 0 if the tag has none.
func firstFormatOf(field reflect.StructField) uint32 {
	_, number, _ := strings.Cut(field.Tag.Get("codec"), ",format=")
	format, _ := strconv.ParseUint(number, 10, 32)
	return uint32(format)
}
