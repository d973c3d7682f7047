/** Tests a fresh clone on a machine that has only an old Node.js: `npm start`, the commands that it prints, and a restart. */
import { existsSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { environmentWithNode, fetchNode, root, runOk, Server, temporaryDirectory, UNSUPPORTED_NODE } from './support.ts'

/**
 * Extracts the example commands from the welcome message, where they are indented. They include the node's address unless it is the
 * default.
 */
const printedCommands = (output: string): string[] =>
  output
    .split('\n')
    .filter((line) => /^ {2}\S.*tidemark /.test(line))
    .map((line) => line.trim())

it('a fresh clone on an old Node starts with npm start alone: its printed commands work, and the data survives a restart', async () => {
  await using directory = await temporaryDirectory()
  const old = await fetchNode(UNSUPPORTED_NODE, directory.path)
  const clone = join(directory.path, 'clone')
  await runOk('git', ['clone', '--quiet', '--no-hardlinks', root, clone], { cwd: directory.path })
  // Disable install scripts, so that run.mjs has to download Node.js itself. The checkout that runs these tests already covers the case
  // with install scripts.
  const env = { ...environmentWithNode(old), TIDEMARK_LISTEN: '127.0.0.1:0', CI: 'true', npm_config_ignore_scripts: 'true' }
  const shell = (command: string) => runOk('sh', ['-c', command], { cwd: clone, env })

  let commands: string[]
  {
    await using server = new Server('npm', ['start'], { cwd: clone, env })
    // A concurrent second command must wait for the installation instead of starting its own.
    const second = await runOk(old, [join(clone, 'scripts/run.mjs'), 'tsc', '--version'], { cwd: directory.path, env })
    expect(second.stdout).toMatch(/^Version \d/)
    const [, address] = await server.said(/runs at (\S+:\d+);[\s\S]*metrics/i)
    expect([server.output, second.stderr].filter((output) => output.includes('installing'))).toHaveLength(1)
    const stamp = JSON.parse(await readFile(join(clone, 'node_modules/.tidemark-install.json'), 'utf8'))
    expect(stamp.node).toContain('node_modules/.node/')
    expect((await fetch(`http://${address}/readyz`)).status).toBe(200)
    commands = printedCommands(server.output)
    expect(commands).toHaveLength(3)
    let last = ''
    for (const command of commands) last = (await shell(command)).stdout
    expect(last).toContain('greeting -> hello, world')
    await server.stop()
    expect(server.output).not.toContain('killed:')
    expect(existsSync(join(clone, 'tidemark-data/clean-shutdown'))).toBe(true)
  }

  await using server = new Server('npm', ['start'], { cwd: clone, env })
  await server.said(/runs at (\S+:\d+);[\s\S]*metrics/i)
  const consume = printedCommands(server.output).find((command) => command.includes(' consume '))
  expect((await shell(consume ?? 'false')).stdout).toContain('greeting -> hello, world')
})
