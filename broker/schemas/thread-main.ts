/** The entry point of a schema thread. See `threads.ts`. */
import workerpool from 'workerpool'
import type { PreparedSchema, SchemaFormat, SchemaSource } from '../../schemas/format.ts'
import { checkLimits, loadFormat } from '../../schemas/formats.ts'

/** Loads the libraries of a format, and only then starts the task's time limit. */
async function begin(source: SchemaSource): Promise<SchemaFormat> {
  checkLimits(source)
  const format = await loadFormat(source.type)
  workerpool.workerEmit('started')
  return format
}

async function prepare(source: SchemaSource): Promise<PreparedSchema> {
  return (await begin(source)).prepare(source)
}

async function incompatibilities(reader: SchemaSource, writer: SchemaSource): Promise<readonly string[]> {
  checkLimits(writer)
  return (await begin(reader)).incompatibilities(reader, writer)
}

async function serialized(source: SchemaSource): Promise<string> {
  return (await begin(source)).serialized?.(source) ?? source.text
}

export interface ThreadTasks {
  readonly prepare: typeof prepare
  readonly incompatibilities: typeof incompatibilities
  readonly serialized: typeof serialized
}

workerpool.worker({ prepare, incompatibilities, serialized } satisfies ThreadTasks)
