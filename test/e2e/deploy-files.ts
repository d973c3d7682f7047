/** Reads the files in deploy/ and the commands in the deployment pages, for the tests that run them. */
import { execFile } from 'node:child_process'
import { mkdirSync, mkdtempSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { get, type RequestOptions } from 'node:https'
import { tmpdir } from 'node:os'
import { delimiter, join } from 'node:path'
import { expect, vi } from 'vitest'
import { PROGRAM } from '../support/program.ts'
import { StartedProcess } from '../support/started-process.ts'
import { type Finished, root } from './support.ts'

export const MANIFEST = 'deploy/kubernetes/tidemark.yaml'
export const UNIT = 'deploy/systemd/tidemark@.service'

export type Environment = Readonly<Record<string, string>>

export function readShipped(path: string): string {
  return readFileSync(join(root, path), 'utf8')
}

/** Returns the first code block below a heading of the Kubernetes page. The blocks of the systemd page change the machine, so no test runs them. */
export function documented(heading: string): string {
  const [, section = ''] = readShipped('docs/operations/kubernetes.md').split(`# ${heading}\n`)
  const [, block] = /```\w+\n(.+?)```/s.exec(section) ?? []
  if (block === undefined) throw new Error(`the Kubernetes page has no code block below "${heading}"`)
  return block
}

/** Retries until `attempt` succeeds. Unlike `expect.poll`, it also works in hooks. */
export function eventually<Result>(attempt: () => Promise<Result>): Promise<Result> {
  return vi.waitFor(attempt, { timeout: 120_000, interval: 300 })
}

/** A temporary directory in which commands run with `tidemark` on the PATH. */
export class Workspace {
  readonly directory = mkdtempSync(join(tmpdir(), 'tidemark-deploy-'))
  readonly environment: Environment

  constructor(...programDirectories: string[]) {
    mkdirSync(this.path('bin'))
    // A wrapper instead of a link, because the built program is not executable until it is installed.
    writeFileSync(this.path('bin/tidemark'), `#!/bin/sh\nexec '${process.execPath}' '${PROGRAM}' "$@"\n`, { mode: 0o755 })
    symlinkSync(join(root, 'deploy'), this.path('deploy'))
    this.environment = { HOME: this.directory, PATH: [this.path('bin'), ...programDirectories, process.env['PATH']].join(delimiter) }
  }

  path(...parts: string[]): string {
    return join(this.directory, ...parts)
  }

  run([program = '', ...args]: readonly string[], environment: Environment = {}): Promise<Finished> {
    return new Promise((resolve) => {
      execFile(program, args, { cwd: this.directory, env: { ...this.environment, ...environment } }, (error, stdout, stderr) =>
        resolve({ code: error === null ? 0 : Number(error.code ?? 1), stdout, stderr }),
      )
    })
  }

  /** Runs a shell script that must succeed, and returns its output. */
  async shell(script: string, environment: Environment = {}): Promise<string> {
    const { code, stdout, stderr } = await this.run(['sh', '-ec', script], environment)
    expect(code, `${script}\n${stdout}${stderr}`).toBe(0)
    return stdout
  }
}

export class Service extends StartedProcess {
  launch(command: readonly string[], environment: Environment): this {
    this.spawn(command, environment, 'ignore')
    return this
  }
}

/** Returns the status of an HTTPS request without a client certificate, or 0 if the connection fails. */
export function statusOf(port: number, path: string, options: RequestOptions): Promise<number> {
  return new Promise((resolve) => {
    get({ host: '127.0.0.1', port, path, agent: false, ...options }, (response) => resolve(response.resume().statusCode ?? 0)).on(
      'error',
      () => resolve(0),
    )
  })
}
