/** Finds placeholders such as `${TOKEN}` in a configuration file. Nothing expands them, so they would be stored as they are. */
import { isMapping } from '../../client/admin/declarative/field.ts'
import type { ConfigurationProblem } from '../../client/admin/declarative/types.ts'

/** The start of a placeholder of a shell, Compose or GitHub Actions. */
const PLACEHOLDER = /\$\{[\w{ ]/

/** The warnings quote no part of a value, because it may be a secret that only looks like a placeholder. */
export function unexpandedVariables(configuration: unknown): ConfigurationProblem[] {
  const warnings: ConfigurationProblem[] = []
  const path: (string | number)[] = []
  const visit = (value: unknown): void => {
    if (typeof value === 'string' && PLACEHOLDER.test(value))
      warnings.push({ path: [...path], message: `the value contains a \${...} placeholder, which is not expanded; ${remedyFor(path)}` })
    for (const [key, child] of Array.isArray(value) ? value.entries() : isMapping(value) ? Object.entries(value) : []) {
      path.push(key)
      visit(child)
      path.pop()
    }
  }
  visit(configuration)
  return warnings
}

function remedyFor([section, , field]: ConfigurationProblem['path']): string {
  return section === 'webhooks' && (field === 'url' || field === 'secret' || field === 'headers')
    ? 'to read the whole value from an environment variable, write { env: NAME }'
    : 'substitute it first, for example with envsubst'
}
