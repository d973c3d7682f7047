/**
 * Decides whether records meet `schema.required`. An id is accepted from the cache, but refused only after a listing that began after the
 * write arrived, because its schema may just have been registered.
 */
import type { TopicMetadata } from '../../../controller/metadata/image.ts'
import { topicById } from '../../../controller/metadata/lookup.ts'
import type { TidemarkError } from '../../../protocol/errors.ts'
import type { SchemaId } from '../../../schemas/framing.ts'
import type { PartitionServices } from '../../partitions/services.ts'
import { type InvalidRecord, requiresSchema, type SchemaValidator, type Validation, type Verdict } from '../../records/schema-check.ts'
import type { RegistryDeps } from '../operations/registry.ts'
import { idSourceOf } from './id-sources.ts'
import { type IdVisitor, type Part, visitEncoded, visitRecords } from './record-ids.ts'
import { SubjectIds } from './subject-ids.ts'

const PARTS = { none: [], key: ['key'], value: ['value'], both: ['key', 'value'] } as const

/** A compressed batch can hold millions of records. */
const INVALID_MAX = 10_000

/** Only writes cause lookups, so the health warning ends this long after the last failure. */
const WARNING_MS = 60_000

type ValidatorDeps = RegistryDeps & Pick<PartitionServices, 'counters' | 'failingTasks'>

/** The results of the listings for which one write has waited. */
type Lookups = Map<Part, TidemarkError | undefined>

export class Validator implements SchemaValidator {
  readonly #node: ValidatorDeps
  /** By topic id. */
  readonly #subjects = new Map<string, Partial<Record<Part, SubjectIds>>>()
  readonly #closed = new AbortController()

  constructor(node: ValidatorDeps) {
    this.#node = node
    node.view.subscribe(() => {
      for (const topicId of this.#subjects.keys()) if (!requiresSchema(topicById(node.view.image, topicId))) this.#subjects.delete(topicId)
    })
  }

  begin(topic: TopicMetadata, deadlineMs: number): Validation {
    const lookups: Lookups = new Map()
    return {
      ofRecords: (records) => this.#validate(topic, deadlineMs, lookups, (part, visit) => visitRecords(records, part, visit)),
      ofEncoded: (encoded) => this.#validate(topic, deadlineMs, lookups, (part, visit) => visitEncoded(encoded, part, visit)),
    }
  }

  close(): void {
    this.#closed.abort()
  }

  #validate(topic: TopicMetadata, deadlineMs: number, lookups: Lookups, scan: (part: Part, visit: IdVisitor) => void): Verdict {
    const { runtime, counters } = this.#node
    const invalid = new Map<number, InvalidRecord>()
    for (const part of PARTS[topic.config.requiredSchema]) {
      const subject = this.#subjectOf(topic, part)
      const renewal = subject.renew()
      if (renewal !== undefined) return renewal
      const failure = lookups.get(part)
      const isListed = lookups.has(part) && failure === undefined
      let isUndecided = false
      scan(part, (index, id) => {
        if (id !== undefined && subject.ids.has(id)) return true
        isUndecided = id !== undefined && !isListed
        return !isUndecided && invalid.set(index, { index, reason: reasonOf(topic.name, part, id) }).size < INVALID_MAX
      })
      if (!isUndecided) continue
      if (failure !== undefined) throw failure
      return subject.refresh(deadlineMs - runtime.clock.monotonic()).then((error) => lookups.set(part, error))
    }
    counters.schemaRefusedCount += invalid.size
    return [...invalid.values()].sort((a, b) => a.index - b.index)
  }

  #subjectOf({ name: topic, topicId }: TopicMetadata, part: Part): SubjectIds {
    const known = this.#subjects.get(topicId)
    if (known?.[part] !== undefined) return known[part]
    const { runtime, failingTasks } = this.#node
    const name = `${topic}-${part}`
    const report = (error: TidemarkError | undefined): void => {
      const untilMs = runtime.clock.monotonic() + WARNING_MS
      const isCurrent = (): boolean => this.#subjects.has(topicId) && runtime.clock.monotonic() < untilMs
      if (error === undefined) failingTasks.succeeded('schema-validation', name)
      else failingTasks.failed('schema-validation', { name: `topic ${topic}`, key: name, topic, isCurrent }, error)
    }
    const subject = new SubjectIds(name, { runtime, source: idSourceOf(this.#node, name), closed: this.#closed.signal, report })
    this.#subjects.set(topicId, { ...known, [part]: subject })
    return subject
  }
}

function reasonOf(topic: string, part: Part, id: SchemaId | undefined): string {
  const found = id === undefined ? 'no schema id' : `schema ${typeof id === 'number' ? 'id' : 'GUID'} ${id}, which is not a version of it`
  return `topic ${topic} requires a schema of subject ${topic}-${part}, but the ${part} has ${found}`
}
