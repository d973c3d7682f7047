/** What the handler of a registry request works with. */
import type { PreparedSchema, SchemaSource } from '../../schemas/format.ts'
import type { Access } from '../access/access.ts'
import type { RegistryRecord } from './registry-records.ts'
import type { RegistryState } from './registry-state.ts'
import type { RequestInput } from './request-input.ts'

/** The work that is too slow for the event loop. */
export interface SchemaParser {
  prepare(source: SchemaSource): Promise<PreparedSchema>
  incompatibilities(reader: SchemaSource, writer: SchemaSource): Promise<readonly string[]>
  serialized(source: SchemaSource): Promise<string>
}

export interface Change<Result> {
  readonly records: readonly RegistryRecord[]
  /** For the audit log. */
  readonly description: string
  readonly result: Result
}

export interface RegistryCall {
  readonly input: RequestInput
  readonly access: Access
  /** Outside `change`, it can change at every `await`. */
  readonly state: RegistryState
  readonly nextTurn: () => Promise<void>
  /** Rejects once the request has used up its time, so call it before each step. */
  readonly parser: () => Promise<SchemaParser>
  /** Runs `decide` while no other change runs, and resolves when its records are committed. */
  readonly change: <Result>(decide: () => Change<Result> | Promise<Change<Result>>) => Promise<Result>
  /** Returns a new id. With an imported id, makes sure that it is never allocated, and returns it. */
  readonly reserveId: (importedId?: number) => Promise<number>
}
