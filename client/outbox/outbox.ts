/** The part of an outbox that is the same for every database. An outbox exists without a connection, so it takes the real clock. */
import { nodeClock } from '../../runtime/node.ts'
import { argumentError } from '../arguments.ts'
import { checkKnown } from '../known-options.ts'
import { type PendingRow, RowEncoder } from './rows.ts'
import type { OutboxTable } from './table.ts'
import type { Outbox, OutboxOptions } from './types.ts'

/** `write` calls `rows`, inserts them, and then calls `written`. */
export function outboxOf<Client, Done>(
  table: OutboxTable,
  options: OutboxOptions,
  write: (client: Client, rows: () => readonly PendingRow[], written: () => void) => Done,
): Outbox<Client, Done> {
  const encoder = new RowEncoder(options, nodeClock)
  /** The functions that wake the relays of this process. */
  const wakers = new Set<() => void>()
  const wake = (): void => {
    for (const waker of wakers) waker()
  }
  const resolve = async (action: 'retry' | 'drop', ids: readonly string[] | 'all'): Promise<number> => {
    if (ids !== 'all' && !(Array.isArray(ids) && ids.every((id) => /^\d{1,18}$/.test(id))))
      throw argumentError(`the argument of ${action}`, ids, "a list of the ids of rows, or 'all'")
    return table.resolve(action, ids === 'all' ? undefined : ids).finally(wake)
  }
  return {
    send: (client, topic, records) => write(client, () => encoder.records(topic as never, records), wake),
    add: (client, queue, value, given) => write(client, () => [encoder.job(queue, value, given)], wake),
    start: (client, workflow, input, given) => write(client, () => [encoder.start(workflow as never, input, given)], wake),
    signal: (client, workflow, id, event, value, given) =>
      write(client, () => [encoder.signal(workflow as never, id, event, value, given)], wake),
    create: () => table.create(),
    relay: async (tm, given = {}) => {
      checkKnown(given, { signal: true, sessionTimeout: true }, 'relay')
      return (await import('./relay.ts')).relay(tm, table, wakers, given)
    },
    status: () => table.status(true),
    refused: () => table.refused(),
    retry: (ids) => resolve('retry', ids),
    drop: (ids) => resolve('drop', ids),
  }
}
