/** The rules that an external registry attaches to a schema, such as field encryption. Clients must run them, and tidemark runs none. */
import { TidemarkError } from '../protocol/errors.ts'
import type { RegistrySchema, SchemaRule } from './registry-api.ts'

export type RuleMode = 'READ' | 'WRITE' | 'UPGRADE' | 'DOWNGRADE'

export interface RuleOptions {
  /** What the caller does with the schema. Default: both reading and writing. */
  readonly mode?: RuleMode | undefined
  /** Whether the caller can proceed without a rule. Default: only a reader without a condition, which changes no value. */
  readonly ignores?: ((rule: SchemaRule) => boolean) | undefined
}

/** The operations to which each `mode` of a rule applies. An unknown mode applies to all. */
const OPERATIONS: ReadonlyMap<unknown, readonly RuleMode[]> = new Map([
  ['READ', ['READ']],
  ['WRITE', ['WRITE']],
  ['WRITEREAD', ['WRITE', 'READ']],
  ['UPGRADE', ['UPGRADE']],
  ['DOWNGRADE', ['DOWNGRADE']],
  ['UPDOWN', ['UPGRADE', 'DOWNGRADE']],
])

/** The enabled rules for an operation, from every list of the rule set, including lists that a later registry adds. */
export function rulesOf({ ruleSet }: RegistrySchema, mode: RuleMode | undefined): SchemaRule[] {
  if (ruleSet?.enableAt === 'NONE') return []
  const wanted: readonly RuleMode[] = mode === undefined ? ['READ', 'WRITE'] : [mode]
  return Object.values(ruleSet ?? {})
    .flatMap((list) => (typeof list === 'object' ? (list ?? []) : []))
    .filter((rule) => rule.disabled !== true && (OPERATIONS.get(rule.mode) ?? wanted).some((one) => wanted.includes(one)))
}

/** Throws `INVALID_SCHEMA`, with which no reader skips a record. `owner` names the schema in the message. */
export function checkRules(schema: RegistrySchema, owner: string, { mode, ignores }: RuleOptions): void {
  const rule = rulesOf(schema, mode).find((one) => !(ignores?.(one) ?? (mode === 'READ' && one.kind === 'CONDITION')))
  if (rule === undefined) return
  const advice = 'use a client that runs it, or a schema codec with the option ignoreRules'
  throw new TidemarkError(
    'INVALID_SCHEMA',
    `${owner} has the rule '${rule.name}' of type ${rule.type}, which tidemark cannot run; ${advice}`,
  )
}
