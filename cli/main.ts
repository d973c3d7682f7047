/** The CLI entry point: registers the commands and reports errors. Commands load their dependencies lazily. */
import { Command, CommanderError, Option } from 'commander'
import { ERRORS, TidemarkError } from '../protocol/errors.ts'
import { printable } from '../protocol/text/printable.ts'
import { VERSION } from '../protocol/version.ts'
import { BOOTSTRAP_DEFAULT, INTERRUPT_GRACE_MS, COMMANDS_WITHOUT_CONTEXT } from './connection/connect.ts'
import { EXIT, exitCodeOf } from './terminal/exit-codes.ts'
import { addAuthOptions } from './connection/auth-options.ts'
import { OUTPUT_FORMATS, OutputError, write } from './terminal/output.ts'
import { addTlsOptions } from './connection/tls-options.ts'

type RegisterCommand = (program: Command) => void

/** A lazy loader for each top-level command, in the order shown by `--help`. */
const COMMANDS: Readonly<Record<string, () => Promise<RegisterCommand>>> = {
  dev: async () => (await import('./node/dev.ts')).addDev,
  serve: async () => (await import('./node/serve.ts')).addServe,
  topic: async () => (await import('./topics/topic.ts')).addTopic,
  produce: async () => (await import('./records/produce.ts')).addProduce,
  consume: async () => (await import('./records/consume.ts')).addConsume,
  group: async () => (await import('./groups/group.ts')).addGroup,
  quota: async () => (await import('./security/quota.ts')).addQuota,
  queue: async () => (await import('./queues/queue.ts')).addQueue,
  workflow: async () => (await import('./workflows/workflow.ts')).addWorkflow,
  outbox: async () => (await import('./outbox/outbox.ts')).addOutbox,
  webhook: async () => (await import('./webhooks/webhook.ts')).addWebhook,
  route: async () => (await import('./routes/route.ts')).addRoute,
  amqp: async () => (await import('./amqp/amqp.ts')).addAmqp,
  mirror: async () => (await import('./mirrors/mirror.ts')).addMirror,
  table: async () => (await import('./tables/table.ts')).addTable,
  schema: async () => (await import('./schemas/schema.ts')).addSchema,
  delayed: async () => (await import('./schedules/delayed.ts')).addDelayed,
  schedule: async () => (await import('./schedules/schedule.ts')).addSchedule,
  transaction: async () => (await import('./transactions/transaction.ts')).addTransaction,
  archive: async () => (await import('./archive/archive.ts')).addArchive,
  offsets: async () => (await import('./topics/offsets.ts')).addOffsets,
  user: async () => (await import('./security/user.ts')).addUser,
  token: async () => (await import('./security/token.ts')).addToken,
  acl: async () => (await import('./security/acl.ts')).addAcl,
  diff: async () => (await import('./declarative/commands.ts')).addDiff,
  apply: async () => (await import('./declarative/commands.ts')).addApply,
  export: async () => (await import('./declarative/commands.ts')).addExport,
  cluster: async () => (await import('./cluster/cluster.ts')).addCluster,
  bench: async () => (await import('./records/bench.ts')).addBench,
  quorum: async () => (await import('./node/quorum.ts')).addQuorum,
  log: async () => (await import('./node/log.ts')).addLog,
  config: async () => (await import('./node/config.ts')).addConfig,
  cert: async () => (await import('./security/cert.ts')).addCert,
  context: async () => (await import('./connection/contexts.ts')).addContexts,
  completion: async () => (await import('./terminal/completion.ts')).addCompletion,
}

/** Builds the program. With `only`, loads just that command. */
export async function createProgram(only?: string): Promise<Command> {
  const program = new Command('tidemark')
    .description('A distributed commit log.')
    .version(VERSION, '-V, --version')
    .addOption(
      new Option('--bootstrap <addresses>', 'nodes to connect to, separated by commas; a number is a local port')
        .env('TIDEMARK_BOOTSTRAP')
        .default(BOOTSTRAP_DEFAULT),
    )
    .addOption(new Option('--context <name>', 'use this saved context; see `tidemark context`').env('TIDEMARK_CONTEXT'))
    .addOption(new Option('-o, --output <format>', 'output format').choices(OUTPUT_FORMATS).default('table'))
    .option('-y, --yes', 'skip confirmation prompts')
    .option('--timeout <duration>', 'timeout for each request', '30s')
    .option('--debug', 'print stack traces of errors')
    .showSuggestionAfterError()
    .exitOverride()
    .configureHelp({ showGlobalOptions: true })
    .configureOutput({ outputError: (text, write) => write(formatError(usageOf(text))) })
  addAuthOptions(addTlsOptions(program))
  // `context` is loaded too, because its hook selects the cluster for every command that connects.
  const names = Object.keys(COMMANDS).filter(
    (name) => only === undefined || name === only || (name === 'context' && !COMMANDS_WITHOUT_CONTEXT.has(only)),
  )
  for (const name of names) (await COMMANDS[name]?.())?.(program)
  program
    .command('version')
    .description('print the version')
    .action(() => write(`${VERSION}\n`))
  return program
}

export async function main(argv: readonly string[]): Promise<void> {
  exitOnOutputError()
  // Report an uncaught exception in the same one-line format as other errors, then exit.
  process.on('uncaughtException', (error) => process.exit(reportError(error, argv.includes('--debug'))))
  try {
    const program = await createProgram(commandOf(argv))
    await program.parseAsync(withJoinedIds(argv))
  } catch (error) {
    process.exitCode = reportError(error, argv.includes('--debug'))
  }
}

/** Returns the command name if it is the first argument. If options precede it, commander must parse the full program. */
function commandOf(argv: readonly string[]): string | undefined {
  const first = argv[2] ?? ''
  return Object.hasOwn(COMMANDS, first) ? first : undefined
}

/**
 * Rewrites `--cluster -yAb…` to `--cluster=-yAb…` in the archive commands. An id may start with a hyphen, and commander would read it as a
 * global option such as `-y`.
 */
function withJoinedIds(argv: readonly string[]): string[] {
  const start = argv.findIndex((word, at) => word === 'archive' && (argv[at + 1] === 'list' || argv[at + 1] === 'restore'))
  const isId = (at: number): boolean =>
    start >= 0 && at > start && /^--(cluster|topic-id)$/.test(argv[at - 1] ?? '') && /^-[\w-]{21}$/.test(argv[at] ?? '')
  return argv.flatMap((word, at) => (isId(at) ? [] : [isId(at + 1) ? `${word}=${argv[at + 1]}` : word]))
}

/** Prints a one-line error message and returns the exit status. */
function reportError(caught: unknown, withStack: boolean): number {
  if (caught instanceof CommanderError) return caught.exitCode === 0 ? EXIT.ok : EXIT.usage
  // A closed pipe, as in `tidemark consume … | head`, is not an error.
  if (caught instanceof Error && 'code' in caught && caught.code === 'EPIPE') return EXIT.ok
  if (caught instanceof OutputError) {
    process.stderr.write(`error: ${caught.message} [${caught.code}]. Check the disk that the output is redirected to.\n`)
    return EXIT.failed
  }
  const error = TidemarkError.from(caught)
  if (withStack && caught instanceof Error) process.stderr.write(`${printable(caught.stack ?? '', '\n')}\n`)
  if (error.code === 'CANCELLED') return EXIT.interrupted
  process.stderr.write(formatError(error))
  return exitCodeOf(error.code)
}

function formatError({ code, message }: TidemarkError): string {
  const usual = code === 'USAGE' ? 'Run with `--help` for usage.' : ERRORS[code].help
  const help = message.startsWith('no workflow named ') ? 'Check the spelling with `tidemark workflow list`.' : usual
  return `error: ${printable(message.replace(/[.\s]+$/, ''))} [${code}]. ${help}\n`
}

/**
 * Converts a commander message to a `USAGE` error. The message has the form `error: unknown option '--x'`, optionally followed by a line
 * `(Did you mean --y?)`.
 */
function usageOf(text: string): TidemarkError {
  const [problem = '', guess] = text
    .replace(/^error: /, '')
    .trim()
    .split('\n')
  const didYouMean = guess === undefined ? '' : `; ${guess.replace(/^\(Did/, 'did').replace(/\)$/, '')}`
  return new TidemarkError('USAGE', `${problem}${didYouMean}`)
}

/**
 * Exits when standard output becomes unwritable. The exit is delayed so that a command whose write failed can shut down gracefully: a
 * consumer must leave its group, or the group waits for its session to time out.
 */
function exitOnOutputError(): void {
  process.stdout.on('error', (error) => {
    setTimeout(() => process.exit(process.exitCode ?? reportError(new OutputError(error), false)), INTERRUPT_GRACE_MS).unref()
  })
}
