/**
 * Executes a Dockerfile without a container engine. Each stage gets a directory as its root, absolute paths are rewritten to lie under it,
 * and each RUN is a plain command. Unsupported instructions throw, so a new line is never skipped silently.
 *
 * Unlike in a container, programs come from the host, commands run as the current user, and addresses are on loopback.
 */
import { cpSync, existsSync, mkdirSync, readFileSync, statSync } from 'node:fs'
import { basename, delimiter, dirname, join, matchesGlob, relative } from 'node:path'
import { environmentWithNode, runOk } from './support.ts'

interface Instruction {
  readonly name: string
  /** The instruction's own flags, as in `COPY --from=pack`. */
  readonly flags: ReadonlyMap<string, string>
  readonly text: string
}

/** Parses a Dockerfile. A trailing backslash continues a line, also across comments. */
function readDockerfile(text: string): Instruction[] {
  const joined = text.replace(/^\s*#.*\n/gm, '').replace(/\\\n/g, ' ')
  return joined
    .split('\n')
    .map((line) => line.trim())
    .filter((line) => line !== '')
    .map((line) => {
      const [, name = '', flags = '', rest = ''] = /^(\S+)((?:\s+--\S+)*)\s*(.*)$/.exec(line) ?? []
      const pairs = flags.split(/\s+/).filter(Boolean)
      return { name, text: rest, flags: new Map(pairs.map((flag) => flag.slice(2).split('=', 2) as [string, string])) }
    })
}

/** Directories of the base images that the Dockerfile may rely on. */
const BASE_DIRECTORIES = ['usr/local/bin', 'tmp']

/** An absolute path at the beginning of a word or after `=`; not the path of a URL. */
const ABSOLUTE_PATH = /(?<=^|[\s"'=])\/(?=[\w.]|$|\s)/g

export class Image {
  readonly #context: string
  readonly #scratch: string
  /** The host port that `-p` would publish. */
  readonly #port: number
  readonly #stages = new Map<string, string>()
  #root = ''
  #directory = ''
  #environment: NodeJS.ProcessEnv = {}
  #entrypoint: readonly string[] = []
  #command: readonly string[] = []
  #health: readonly string[] = []

  private constructor(context: string, scratch: string, port: number) {
    this.#context = context
    this.#scratch = scratch
    this.#port = port
  }

  /** Builds the image by executing the Dockerfile in `context`. `prepared` is called with the stage's working directory after each COPY. */
  static async build(context: string, scratch: string, port: number, prepared: (directory: string) => void): Promise<Image> {
    const image = new Image(context, scratch, port)
    for (const instruction of readDockerfile(readFileSync(join(context, 'Dockerfile'), 'utf8'))) {
      await image.#play(instruction)
      if (instruction.name === 'COPY') prepared(image.#directory)
    }
    return image
  }

  /** The program that the container runs, with its arguments. */
  get process(): readonly string[] {
    return [...this.#entrypoint, ...this.#command]
  }

  get healthCheck(): readonly string[] {
    return this.#health
  }

  get options(): { readonly cwd: string; readonly env: NodeJS.ProcessEnv } {
    const path = [join(this.#root, 'usr/local/bin'), environmentWithNode().PATH].join(delimiter)
    // Give the image its own npm cache, because the Dockerfile may clear it.
    const npm_config_cache = join(this.#root, 'root/.npm')
    return { cwd: this.#directory, env: { ...environmentWithNode(), npm_config_cache, ...this.#environment, PATH: path } }
  }

  async #play({ name, flags, text }: Instruction): Promise<void> {
    const allowed = { FROM: ['platform'], COPY: ['from'], HEALTHCHECK: ['interval', 'timeout', 'start-period', 'retries'] }[name] ?? []
    for (const flag of flags.keys()) if (!allowed.includes(flag)) throw new Error(`Dockerfile: ${name} --${flag} is not known here`)
    switch (name) {
      case 'FROM':
        return this.#begin(text)
      case 'WORKDIR':
        this.#directory = this.#here(text)
        mkdirSync(this.#directory, { recursive: true })
        return
      case 'COPY':
        return this.#copy(flags.get('from'), text.split(/\s+/))
      case 'RUN':
        await runOk('sh', ['-c', this.#here(text)], this.options)
        return
      case 'ENV':
        for (const pair of this.#here(text).split(/\s+/)) {
          const [key = '', value = ''] = pair.split('=', 2)
          this.#environment[key] = value
        }
        return
      case 'HEALTHCHECK':
        this.#health = this.#words(text.replace(/^CMD\s+/, ''))
        return
      case 'ENTRYPOINT':
        this.#entrypoint = this.#words(text)
        return
      case 'CMD':
        this.#command = this.#words(text)
        return
      case 'VOLUME':
        if (!statSync(this.#here(text)).isDirectory()) throw new Error(`Dockerfile: VOLUME ${text} is no directory`)
        return
      case 'USER':
        if (text !== 'node') throw new Error(`Dockerfile: the base image has no user ${text}`)
        return
      case 'EXPOSE':
        return
      default:
        throw new Error(`Dockerfile: ${name} is not known here; say in test/e2e/image.ts what it does`)
    }
  }

  #begin(text: string): void {
    const base = /^node:26\S*(?:\s+AS\s+(\S+))?$/.exec(text)
    if (base === null) throw new Error(`Dockerfile: FROM ${text}: only images of Node 26 are known here`)
    const stage = base[1] ?? 'last'
    this.#root = join(this.#scratch, stage)
    this.#stages.set(stage, this.#root)
    this.#directory = this.#root
    this.#environment = {}
    for (const path of BASE_DIRECTORIES) mkdirSync(join(this.#root, path), { recursive: true })
  }

  #copy(from: string | undefined, paths: readonly string[]): void {
    const target = paths.at(-1) ?? ''
    const to = target.startsWith('/') ? this.#here(target) : join(this.#directory, target)
    const stage = from === undefined ? this.#context : this.#stages.get(from)
    if (stage === undefined) throw new Error(`Dockerfile: COPY --from=${from}: there is no such stage before it`)
    const isLeftOut = from === undefined ? readIgnored(stage) : () => false
    for (const path of paths.slice(0, -1)) {
      const source = join(stage, path)
      const into = statSync(source).isDirectory() ? to : target.endsWith('/') ? join(to, basename(path)) : to
      mkdirSync(dirname(into), { recursive: true })
      cpSync(source, into, { recursive: true, verbatimSymlinks: true, filter: (file) => !isLeftOut(relative(stage, file)) })
    }
  }

  #words(text: string): string[] {
    return (JSON.parse(text) as string[]).map((word) => this.#here(word))
  }

  /** Rewrites the paths, user and addresses in Dockerfile text for the host. */
  #here(text: string): string {
    return text
      .replace(ABSOLUTE_PATH, `${this.#root}/`)
      .replaceAll('node:node', `${process.getuid?.()}:${process.getgid?.()}`)
      .replaceAll(/\b(0\.0\.0\.0|127\.0\.0\.1):9092\b/g, `127.0.0.1:${this.#port}`)
  }
}

/** Returns a predicate for the paths that `.dockerignore` excludes. */
function readIgnored(context: string): (path: string) => boolean {
  const file = join(context, '.dockerignore')
  const patterns = existsSync(file) ? readFileSync(file, 'utf8').split('\n').filter(Boolean) : []
  return (path) => patterns.some((pattern) => matchesGlob(path, pattern))
}
