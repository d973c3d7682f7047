/** Finds the calls of the public API by reflection, so that the tests in this folder include new ones. */
import type { Tidemark } from '../../../client/index.ts'

export type Methods = Record<string, (...args: unknown[]) => unknown>

export interface Call {
  /** For example `tm.admin.groups.list`. */
  readonly path: string
  readonly owner: Methods
  readonly name: string
}

/** Opens one of each object that has calls. `topic` and the compacted `table` must exist. */
export async function openHandles(tm: Tidemark, topic: string, table: string) {
  return {
    tm,
    producer: tm.producer({}),
    consumer: tm.consumer(topic, { start: 'earliest' }),
    member: tm.consumer(topic, { group: 'readers', start: 'earliest' }),
    queue: tm.queue(topic, { group: 'workers', results: 'string' }),
    table: await tm.table(table),
  }
}

/** The methods of the objects in `handles`, and of the objects in their public fields. */
export function callsOf(handles: object, prefix = ''): Call[] {
  return Object.entries(handles).flatMap(([field, owner]: [string, Methods]) => {
    const methods = Object.entries(Object.getOwnPropertyDescriptors(Object.getPrototypeOf(owner)))
      .filter(([name, { value }]) => name !== 'constructor' && typeof value === 'function')
      .map(([name]) => ({ path: `${prefix}${field}.${name}`, owner, name }))
    return [...methods, ...callsOf(owner, `${prefix}${field}.`)]
  })
}
