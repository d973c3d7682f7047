/** Fuzz targets for text that users write: node and topic settings, configuration files and command-line arguments. */
import { existsSync, mkdirSync, writeFileSync } from 'node:fs'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import { type Command, CommanderError } from 'commander'
import { loadNodeConfig } from '../../../broker/config/config.ts'
import { NODE_SETTINGS } from '../../../broker/config/node-settings.ts'
import { readContexts, writeContexts } from '../../../cli/connection/contexts-file.ts'
import { createProgram } from '../../../cli/main.ts'
import { loadFromFlags } from '../../../cli/node/node-options.ts'
import { decodeErrorDetail, encodeErrorDetail } from '../../../protocol/grpc/error-wire.ts'
import { parseTopicConfig, TOPIC_SETTINGS } from '../../../protocol/settings/topic-config.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { sampleMessages } from '../messages.ts'
import { isTypedError, must, type Target } from '../target.ts'

const texts = (...all: readonly string[]): Buffer[] => all.map((one) => Buffer.from(one))

function nodeConfigOf(text: string): void {
  const flags: Record<string, string> = {}
  for (const line of text.split('\n')) {
    const at = line.indexOf('=')
    if (at > 0) flags[line.slice(0, at)] = line.slice(at + 1)
  }
  loadNodeConfig({ flags })
}

/** The `tidemark` commands, with their actions replaced by no-ops. */
class Commands {
  #program: Command | undefined

  async open(): Promise<void> {
    this.#program = await createProgram()
    this.#quiet(this.#program)
  }

  #quiet(command: Command): void {
    command.configureOutput({ writeOut: () => {}, writeErr: () => {}, outputError: () => {} })
    if (command.commands.length === 0) command.action(() => {})
    for (const one of command.commands) this.#quiet(one)
  }

  async run(words: readonly string[]): Promise<void> {
    await this.#program?.parseAsync([...words], { from: 'user' })
  }
}

const commands = new Commands()
let directory = ''

/** Creates a temporary directory, in memory if possible, because writing the input file would otherwise dominate the run time. */
function temporaryDirectory(): Promise<string> {
  return mkdtemp(join(existsSync('/dev/shm') ? '/dev/shm' : tmpdir(), 'tidemark-fuzz-'))
}

export const textTargets: readonly Target[] = [
  {
    name: 'node-config',
    what: 'node settings as flags, one `key=value` per line (loadNodeConfig)',
    seeds: () => [
      ...Object.entries(NODE_SETTINGS).map(([key, { defaultText }]) => Buffer.from(`${key}=${defaultText}`)),
      ...texts('voters=1@10.0.0.1:9092,2@[::1]:9092\nnode_id=1\nadvertise=h:1', 'roles=broker, controller\njoin=a:1,b:2'),
    ],
    // Allow extra memory, because each execution parses every setting and compares an unknown name with all known ones.
    outputBytesMax: 8 * 1024,
    weight: 0.1,
    run: (input) => nodeConfigOf(input.toString('utf8')),
  },
  {
    name: 'config-file',
    what: "a node's configuration file (loadFromFlags)",
    async open() {
      directory = await temporaryDirectory()
      // Silence the warnings that the YAML parser emits for unknown tags.
      process.removeAllListeners('warning')
    },
    close: () => rm(directory, { recursive: true }),
    seeds: () =>
      texts(
        'listen: 127.0.0.1:9092\nlimits:\n  fetch_bytes: 1MiB\n',
        'roles: [broker, controller]\n',
        '{"node_id": 3}',
        '&a [*a]',
        '!!binary x',
        '- - - -',
        'a: &x\n  b: *x\n',
      ),
    // Allow more heap, because the YAML parser builds a syntax tree with the position of every token.
    heapPerByte: 8192,
    weight: 0.01,
    async run(input) {
      const path = join(directory, 'tidemark.yaml')
      writeFileSync(path, input)
      await loadFromFlags({ config: path })
    },
  },
  {
    name: 'topic-config',
    what: 'a setting of a topic, `key=value` (parseTopicConfig)',
    seeds: () => Object.entries(TOPIC_SETTINGS).map(([key, { defaultText }]) => Buffer.from(`${key}=${defaultText}`)),
    outputBytesMax: 4 * 1024,
    weight: 0.5,
    run(input) {
      const [key = '', value = ''] = input.toString('utf8').split('=', 2)
      parseTopicConfig({ [key]: value })
    },
  },
  {
    name: 'cli-contexts',
    what: "the file of a user's named clusters (readContexts), with a round trip",
    async open() {
      directory = await temporaryDirectory()
      process.env['XDG_CONFIG_HOME'] = directory
      mkdirSync(join(directory, 'tidemark'))
    },
    async close() {
      delete process.env['XDG_CONFIG_HOME']
      await rm(directory, { recursive: true })
    },
    seeds: () =>
      texts('{"current":"a","clusters":{"a":"127.0.0.1:9092","b":"x:1,y:2"}}', '{"clusters":{}}', '{}', 'null', '[]', '{"clusters":"ab"}'),
    weight: 0.02,
    run(input) {
      writeFileSync(join(directory, 'tidemark/contexts.json'), input)
      const contexts = readContexts()
      writeContexts(contexts)
      must(isDeepStrictEqual(readContexts(), contexts), 'the same contexts')
    },
  },
  {
    name: 'cli-arguments',
    what: 'space-separated command-line arguments, parsed but not executed (createProgram, commander)',
    open: () => commands.open(),
    seeds: () =>
      texts(
        'topic create orders --partitions 3 --set retention.ms=1',
        'consume orders --offset 5:10 -f %v',
        'group reset g --to @-1h --dry-run',
        'dev --set a=b',
        'produce orders -o json -y',
        '--help',
        'log verify /x',
      ),
    isTyped: (error) => isTypedError(error) || error instanceof CommanderError,
    // Allow extra memory, because building a help text allocates regardless of the input size.
    outputBytesMax: 64 * 1024,
    weight: 0.02,
    run: (input) => commands.run(input.toString('utf8').split(' ')),
  },
  {
    name: 'error-detail',
    what: 'the error in the trailer of a failed call (decodeErrorDetail), with a round trip',
    seeds: (seed) => sampleMessages('tidemark.v1.ErrorDetail', seed, 50),
    run(input) {
      const error = decodeErrorDetail(input)
      if (error === undefined) throw new TidemarkError('INVALID_REQUEST', 'none of ours')
      must(isDeepStrictEqual(decodeErrorDetail(encodeErrorDetail(error)), error), 'the same error')
    },
  },
]
