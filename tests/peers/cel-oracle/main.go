// Writes what upstream makes of each expression of a case file of the crate cel: cel/cases/README.md.
package main

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/google/cel-go/cel"
	"k8s.io/apiextensions-apiserver/pkg/apis/apiextensions"
	v1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"k8s.io/apiextensions-apiserver/pkg/apiserver/schema"
	rules "k8s.io/apiextensions-apiserver/pkg/apiserver/schema/cel"
	"k8s.io/apiextensions-apiserver/pkg/apiserver/schema/cel/model"
	"k8s.io/apimachinery/pkg/util/json"
	"k8s.io/apimachinery/pkg/util/version"
	"k8s.io/apiserver/pkg/cel/environment"
)

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

// Upstream numbers these types by the clock.
var selfType = regexp.MustCompile(`selfType\d+[\w.@]*\w|selfType\d+`)

func answer(root schema.Structural, value any, expression string) string {
	env := must(environment.MustBaseEnvSet(version.MajorMinor(1, 37)).Extend(environment.VersionedOptions{
		IntroducedVersion: version.MajorMinor(1, 0),
		EnvOptions:        []cel.EnvOption{cel.Variable("object", cel.DynType)},
	}))
	root.XValidations = v1.ValidationRules{{Rule: expression}}
	rule := must(rules.Compile(&root, model.SchemaDeclType(&root, true), 1_000_000, env, rules.StoredExpressionsEnvLoader()))[0]
	if rule.Error != nil {
		return selfType.ReplaceAllString(rule.Error.Detail, "selfType")
	}
	result, details, err := rule.Program.Eval(map[string]any{"self": rules.UnstructuredToVal(value, model.WithTypeAndObjectMeta(&root)), "object": value})
	if err != nil {
		return err.Error()
	}
	return fmt.Sprintf("%v, cost %d of at most %d", result, *details.ActualCost(), rule.MaxCost)
}

func main() {
	for _, file := range os.Args[1:] {
		var subject struct {
			Schema v1.JSONSchemaProps `json:"schema"`
			Value  any                `json:"value"`
		}
		check(json.Unmarshal(must(os.ReadFile(filepath.Join(filepath.Dir(file), "subject.json"))), &subject))
		var internal apiextensions.JSONSchemaProps
		check(v1.Convert_v1_JSONSchemaProps_To_apiextensions_JSONSchemaProps(&subject.Schema, &internal, nil))
		root := must(schema.NewStructural(&internal))
		var out strings.Builder
		for line := range strings.SplitSeq(string(must(os.ReadFile(file))), "\n") {
			if line != "" && !strings.HasPrefix(line, " ") {
				fmt.Fprintf(&out, "%s\n  %s\n", line, strings.ReplaceAll(answer(*root, subject.Value, line), "\n", "\n  "))
			}
		}
		check(os.WriteFile(file, []byte(out.String()), 0o644))
	}
}
