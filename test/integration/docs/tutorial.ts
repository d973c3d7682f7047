/** Follows a tutorial of docs/start/ block by block, on free ports. */
import { join } from 'node:path'
import { expect, onTestFinished } from 'vitest'
import { reservePorts } from '../../support/ports.ts'
import { codeBlocksOf } from './pages.ts'
import { type Example, ROOT, type Running, Terminal } from './terminal.ts'

const DEFAULT_PORT = 9092

export class Tutorial {
  readonly #terminal = new Terminal()
  readonly #port: number
  #blocks: Example[]
  #bootstrap: string

  /** The test fails unless it uses every code block of the pages. */
  static async open(...pages: readonly string[]): Promise<Tutorial> {
    const blocks = pages.flatMap((page) => codeBlocksOf(join(ROOT, 'docs/start', page)))
    return new Tutorial(blocks, await reservePorts(3))
  }

  private constructor(blocks: readonly Example[], port: number) {
    // The end-to-end tests cover `npm install`.
    this.#blocks = blocks.filter(({ code }) => !/^npm install /m.test(code))
    this.#port = port
    this.#bootstrap = `127.0.0.1:${port}`
    this.#terminal.save('package.json', '{"type": "module"}')
    onTestFinished(async () => {
      await this.#terminal.close()
      expect(this.#blocks).toEqual([])
    })
  }

  /** The addresses that the tutorial's commands connect to. */
  get addresses(): string[] {
    return this.#bootstrap.split(',')
  }

  /** Replaces text in the remaining blocks. */
  replace(text: string, replacement: string): void {
    expect(this.#blocks.map(({ code }) => code).join('')).toContain(text)
    this.#blocks = this.#blocks.map(({ language, code }) => ({ language, code: code.replaceAll(text, replacement) }))
  }

  /** Saves the next block, whose first line must name the file. */
  save(name: string): void {
    this.#terminal.save(name, this.#next(`// ${name}\n`))
  }

  /** Starts the next block, which must contain `command`, and waits for the output that the page shows for it. */
  async start(command: string): Promise<Running> {
    const script = this.#next(command)
      .replaceAll('npx tidemark', './tidemark')
      .replace('tidemark dev', `$& --port ${this.#port}`)
      .replace(/^\.\/tidemark (dev|serve)/m, 'exec $& --set limits.disk_min_free=0B')
      .replace(/^node .*\n$/m, 'exec $&')
    this.#bootstrap = /^export TIDEMARK_BOOTSTRAP=(.*)/m.exec(script)?.[1] ?? this.#bootstrap
    const running = this.#terminal.launch(script, this.#bootstrap)
    if (command.startsWith('dev')) await expect.poll(() => running.output()).toContain('tidemark runs at')
    if (this.#blocks[0]?.language === 'text') {
      const lines = this.#next('').trimEnd().split('\n')
      await expect.poll(() => running.output().split('\n')).toEqual(expect.arrayContaining(lines))
    }
    return running
  }

  /** Like `start`, but waits for the block to succeed, and resolves with its output. */
  async run(command: string): Promise<string> {
    const { code, stdout, stderr } = await (await this.start(command)).exited
    expect(code, `${command}\n${stdout}${stderr}`).toBe(0)
    return stdout
  }

  #next(expected: string): string {
    const code = this.#blocks.shift()?.code ?? ''
    expect(code).toContain(expected)
    return code.replaceAll(/\b909[2-4]\b/g, (port) => String(this.#port + Number(port) - DEFAULT_PORT))
  }
}
