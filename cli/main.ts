/** The command line: its commands, and how it reports failures. Each command loads what it needs when it runs. */
import { Command, CommanderError, Option } from 'commander'
import { ERRORS, TidemarkError } from '../protocol/errors.ts'
import { printable } from '../protocol/printable.ts'
import { VERSION } from '../protocol/version.ts'
import { BOOTSTRAP_DEFAULT, INTERRUPTED_MAX_MS, TALKS_TO_NOBODY } from './connection/connect.ts'
import { EXIT, exitCodeOf } from './terminal/exit-codes.ts'
import { addLoginOptions } from './connection/auth-options.ts'
import { OUTPUT_FORMATS, OutputError, write } from './terminal/output.ts'
import { addTlsOptions } from './connection/tls-options.ts'

type Adding = (program: Command) => void

/** In the order of the help. */
const COMMANDS: Readonly<Record<string, () => Promise<Adding>>> = {
  dev: async () => (await import('./node/dev.ts')).addDev,
  serve: async () => (await import('./node/serve.ts')).addServe,
  topic: async () => (await import('./topics/topic.ts')).addTopic,
  produce: async () => (await import('./records/produce.ts')).addProduce,
  consume: async () => (await import('./records/consume.ts')).addConsume,
  group: async () => (await import('./groups/group.ts')).addGroup,
  quota: async () => (await import('./security/quota.ts')).addQuota,
  queue: async () => (await import('./queues/queue.ts')).addQueue,
  push: async () => (await import('./webhooks/webhook.ts')).addPush,
  delayed: async () => (await import('./schedules/delayed.ts')).addDelayed,
  schedule: async () => (await import('./schedules/schedule.ts')).addSchedule,
  offsets: async () => (await import('./topics/offsets.ts')).addOffsets,
  user: async () => (await import('./security/user.ts')).addUser,
  token: async () => (await import('./security/token.ts')).addToken,
  acl: async () => (await import('./security/acl.ts')).addAcl,
  cluster: async () => (await import('./cluster/cluster.ts')).addCluster,
  bench: async () => (await import('./records/bench.ts')).addBench,
  quorum: async () => (await import('./node/quorum.ts')).addQuorum,
  log: async () => (await import('./node/log.ts')).addLog,
  config: async () => (await import('./node/config.ts')).addConfig,
  cert: async () => (await import('./security/cert.ts')).addCert,
  context: async () => (await import('./connection/contexts.ts')).addContexts,
  completion: async () => (await import('./terminal/completion.ts')).addCompletion,
}

/** Builds the program with all commands. With `only`, builds it with that one, and does not even load the others. */
export async function createProgram(only?: string): Promise<Command> {
  const program = new Command('tidemark')
    .description('A distributed commit log.')
    .version(VERSION, '-V, --version')
    .addOption(
      new Option('--bootstrap <addresses>', 'nodes to connect to, separated by commas')
        .env('TIDEMARK_BOOTSTRAP')
        .default(BOOTSTRAP_DEFAULT),
    )
    .addOption(new Option('--context <name>', 'the cluster of that name, see `tidemark context`').env('TIDEMARK_CONTEXT'))
    .addOption(new Option('-o, --output <format>', 'how to print data').choices(OUTPUT_FORMATS).default('table'))
    .option('-y, --yes', 'do not ask')
    .option('--timeout <duration>', 'how long a request may take', '30s')
    .option('--debug', 'show stacks of errors')
    .showSuggestionAfterError()
    .exitOverride()
    .configureHelp({ showGlobalOptions: true })
    .configureOutput({ outputError: (text, write) => write(sentence(usageOf(text))) })
  addLoginOptions(addTlsOptions(program))
  // `context` is there as well, because it chooses the cluster for all commands that need one.
  const names = Object.keys(COMMANDS).filter(
    (name) => only === undefined || name === only || (name === 'context' && !TALKS_TO_NOBODY.has(only)),
  )
  for (const name of names) (await COMMANDS[name]?.())?.(program)
  program
    .command('version')
    .description('the version of tidemark')
    .action(() => write(`${VERSION}\n`))
  return program
}

export async function main(argv: readonly string[]): Promise<void> {
  endWithoutOutput()
  // A bug is reported in one sentence like any failure. The process cannot go on after it.
  process.on('uncaughtException', (error) => process.exit(tell(error, argv.includes('--debug'))))
  try {
    const program = await createProgram(commandOf(argv))
    await program.parseAsync([...argv])
  } catch (error) {
    process.exitCode = tell(error, argv.includes('--debug'))
  }
}

/** The command, if it is the first word. If there are options before it, commander has to find it. */
function commandOf(argv: readonly string[]): string | undefined {
  const first = argv[2] ?? ''
  return Object.hasOwn(COMMANDS, first) ? first : undefined
}

/** Prints a failure in one sentence. Returns the exit code. */
function tell(caught: unknown, withStack: boolean): number {
  if (caught instanceof CommanderError) return caught.exitCode === 0 ? EXIT.ok : EXIT.usage
  // Nobody reads the output any more, as with `tidemark consume … | head`. That is no failure.
  if (caught instanceof Error && 'code' in caught && caught.code === 'EPIPE') return EXIT.ok
  if (caught instanceof OutputError) {
    process.stderr.write(`error: ${caught.message} [${caught.code}]. Look at the disk that it goes to.\n`)
    return EXIT.failed
  }
  const error = TidemarkError.from(caught)
  if (withStack && caught instanceof Error) process.stderr.write(`${printable(caught.stack ?? '', '\n')}\n`)
  if (error.code === 'CANCELLED') return EXIT.interrupted
  process.stderr.write(sentence(error))
  return exitCodeOf(error.code)
}

function sentence({ code, message }: TidemarkError): string {
  const help = code === 'USAGE' ? '`--help` shows what there is.' : ERRORS[code].help
  return `error: ${printable(message.replace(/[.\s]+$/, ''))} [${code}]. ${help}\n`
}

/**
 * Turns a message of commander into an error. It has the form `error: unknown option '--x'`, perhaps with a second line `(Did you mean
 * --y?)`.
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
 * Ends the process when standard output takes nothing any more. A command that writes gets an error, and has time to end in order: a member
 * has to leave its group, or the group waits for it. A command that writes nothing is ended a little later.
 */
function endWithoutOutput(): void {
  process.stdout.on('error', (error) => {
    setTimeout(() => process.exit(process.exitCode ?? tell(new OutputError(error), false)), INTERRUPTED_MAX_MS).unref()
  })
}
