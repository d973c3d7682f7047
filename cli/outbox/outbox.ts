/** `tidemark outbox …`: relays and inspects an outbox in an application's database. */
import { existsSync } from 'node:fs'
import { type Command, Option } from 'commander'
import { postgresOutbox } from '../../client/outbox/postgres.ts'
import { sqliteOutbox } from '../../client/outbox/sqlite.ts'
import type { Outbox } from '../../client/outbox/types.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { formatDuration } from '../../protocol/text/units.ts'
import { type GlobalOptions, interruptSignal, withClient } from '../connection/connect.ts'
import { refuse } from '../terminal/exit-codes.ts'
import { note, printOne, printRows } from '../terminal/output.ts'

interface Flags extends GlobalOptions {
  readonly database: string
  readonly table?: string
  readonly schema?: string
  readonly all?: boolean
}

type AnyOutbox = Outbox<never, unknown>

/** How long SQLite waits for the application's lock. */
const BUSY_TIMEOUT_MS = 5000

export function addOutbox(program: Command): void {
  const outbox = program.command('outbox').description("publish and inspect the outbox in an application's database")
  const add = (usage: string, description: string, action: (opened: AnyOutbox, flags: Flags, ids: string[]) => Promise<void>): Command => {
    const command = outbox.command(usage).description(description)
    return command
      .addOption(
        new Option('--database <place>', 'a postgres:// URL, or the path of an SQLite file')
          .env('TIDEMARK_OUTBOX_DATABASE')
          .makeOptionMandatory(),
      )
      .option('--table <name>', 'the name of the table (default: tidemark_outbox)')
      .option('--schema <name>', 'the schema of the table in PostgreSQL')
      .action(async () => {
        const flags = command.optsWithGlobals<Flags>()
        await using stack = new AsyncDisposableStack()
        await action(await open(flags, stack), flags, command.args)
      })
  }
  add('relay', 'publish committed rows until interrupted', (opened, flags) =>
    withClient(flags, (tm) => {
      note('relaying; press Ctrl+C to stop')
      return opened.relay(tm, { signal: interruptSignal() })
    }),
  )
  add('status', 'show the numbers of waiting and refused rows, and the age of the oldest', async (opened, flags) => {
    const { waiting, lagMs, refused } = await opened.status()
    await printOne({ waiting, ...(flags.output === 'table' ? { lag: formatDuration(lagMs) } : { lagMs }), refused }, flags.output)
  })
  add('refused', 'list the oldest refused rows with their errors', async (opened, flags) => {
    const rows = (await opened.refused()).map((row) => ({ ...row, key: row.key?.toString() ?? null }))
    await printRows(rows, flags.output)
  })
  for (const [action, description] of [
    ['retry', 'return refused rows to the relay'],
    ['drop', 'delete refused rows'],
  ] as const)
    add(`${action} [ids...]`, description, async (opened, flags, ids) => {
      if (ids.length > 0 === (flags.all === true)) throw new TidemarkError('USAGE', 'give either the ids of rows or --all')
      const count = await opened[action](flags.all === true ? 'all' : ids)
      await printOne({ rows: count }, flags.output)
      if (count < new Set(ids).size) refuse('some of these ids belong to no refused row')
    }).option('--all', 'all refused rows')
}

async function open({ database, table, schema }: Flags, stack: AsyncDisposableStack): Promise<AnyOutbox> {
  if (/^postgres(ql)?:\/\//.test(database)) {
    const { Pool } = await import('pg').catch((cause: unknown) => {
      throw new TidemarkError('USAGE', 'an outbox in PostgreSQL needs the pg package; install it beside tidemark', { cause })
    })
    // The next statement reports a connection that was lost while it was idle.
    const pool = new Pool({ connectionString: database, max: 1, connectionTimeoutMillis: 10_000 }).on('error', () => {})
    stack.defer(() => pool.end())
    return postgresOutbox(pool, { table, schema })
  }
  // The value may be a URL with a password, so the message does not repeat it.
  if (!existsSync(database)) throw new TidemarkError('USAGE', '--database is neither a postgres:// URL nor an existing file')
  if (schema !== undefined) throw new TidemarkError('USAGE', '--schema applies only to PostgreSQL')
  const { DatabaseSync } = await import('node:sqlite')
  return sqliteOutbox(stack.use(new DatabaseSync(database, { timeout: BUSY_TIMEOUT_MS })), { table })
}
