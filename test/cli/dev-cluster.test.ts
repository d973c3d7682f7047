import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdtempDisposableSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { createInterface } from 'node:readline'
import { expect, it } from 'vitest'
import { connect } from '../../client/index.ts'
import { reservePorts } from '../support/ports.ts'
import { PROGRAM } from '../support/program.ts'
import { finished, startCli, untilPrinted } from './support.ts'

it('dev --nodes 3 runs a cluster, prints its addresses and stops every node on Ctrl-C', async () => {
  const child = spawn(process.execPath, [PROGRAM, 'dev', '--nodes', '3', '--port', '0', '--temporary'], {
    stdio: ['ignore', 'pipe', 'pipe'],
  })
  const ended = once(child, 'exit')
  try {
    let addresses: string[] = []
    for await (const line of createInterface({ input: child.stdout })) {
      const match = /^tidemark runs at (.*);/.exec(line)
      if (match === null) continue
      addresses = (match[1] ?? '').split(';')[0]?.split(', ') ?? []
      break
    }
    expect(addresses).toHaveLength(3)
    const tm = await connect(addresses)
    await tm.admin.createTopic('hello', { partitions: 3 })
    expect((await tm.admin.describeTopic('hello')).replicas).toBe(3)
    await tm.close()
    child.stdout.resume()
    child.kill('SIGINT')
    expect(await ended).toEqual([0, null])
    await expect(fetch(`http://${addresses[0]}/livez`)).rejects.toThrow()
  } finally {
    child.kill('SIGKILL')
  }
})

it.for([
  { signal: 'SIGHUP', flags: [] },
  { signal: 'SIGHUP', flags: ['--nodes', '1'] },
  { signal: 'SIGKILL', flags: ['--nodes', '1'] },
] as const)('dev $flags shuts its nodes down gracefully after $signal', async ({ signal, flags }, { onTestFinished }) => {
  const child = startCli(['dev', ...flags, '--port', '0', '--temporary'])
  const [, directory = ''] = /data is in (\S+)/.exec(await untilPrinted(child, /Health:/)) ?? []
  onTestFinished(() => rm(directory, { recursive: true, force: true }))
  // The nodes inherit standard error, so it ends when all of them have exited.
  const ended = finished(child)
  child.kill(signal)
  await ended
  if (signal === 'SIGHUP') expect(existsSync(directory)).toBe(false)
  else expect(existsSync(join(directory, 'node-1/clean-shutdown'))).toBe(true)
})

it.for([
  { first: [], second: ['--nodes', '1'], problem: 'has the data of a single node' },
  { first: ['--nodes', '1'], second: [], problem: 'has the data of a cluster' },
])('dev $second refuses the directory of dev $first', async ({ first, second, problem }) => {
  using directory = mkdtempDisposableSync(join(tmpdir(), 'tidemark-dev-'))
  const start = (flags: readonly string[]) => startCli(['dev', ...flags, '--port', '0', '--data-dir', directory.path])
  const child = start(first)
  await untilPrinted(child, /Health:/)
  const ended = finished(child)
  child.kill('SIGINT')
  await ended
  expect(await finished(start(second))).toMatchObject({ code: 2, stderr: expect.stringContaining(problem) })
})

it('dev --nodes rejects an out-of-range count', async () => {
  const child = spawn(process.execPath, [PROGRAM, 'dev', '--nodes', '99'], { stdio: ['ignore', 'ignore', 'pipe'] })
  let text = ''
  child.stderr.on('data', (chunk: Buffer) => {
    text += String(chunk)
  })
  expect(await once(child, 'exit')).toEqual([2, null])
  expect(text).toContain('--nodes must be between 1 and 9, not 99')
})

it('dev --nodes prints process ids and the restart command of a node that exited, and keeps the directory of a restarted node', async () => {
  const child = startCli([
    'dev',
    '--nodes',
    '3',
    '--port',
    String(await reservePorts(3)),
    '--temporary',
    '--set',
    'auto_create_topics=false',
  ])
  const ended = once(child, 'exit')
  const welcome = await untilPrinted(child, /printed when it exits\./)
  const [, second = ''] = /nodes 1 to 3: \d+, (\d+), \d+/.exec(welcome) ?? []
  const said = untilPrinted(child, /another terminal:\n\n.*\n/)
  process.kill(Number(second), 'SIGKILL')
  const [, command = ''] = / {2}\S+ (serve --node-id 2 .*)\n/.exec(await said) ?? []
  expect(command).toContain('--set auto_create_topics=false --set voters=1@127.0.0.1:')
  const again = startCli(command.split(' '))
  try {
    await untilPrinted(again, /node\.started/)
    const left = untilPrinted(child, /Keeping .* because a node is still using it/)
    child.kill('SIGINT')
    const [, directory = ''] = /Keeping (.*) because a node is still using it/.exec(await left) ?? []
    await ended
    const stopped = finished(again)
    again.kill('SIGTERM')
    const { code, stderr } = await stopped
    expect({ code, stderr: code === 0 ? '' : stderr }).toEqual({ code: 0, stderr: '' })
    expect(existsSync(join(directory, 'clean-shutdown'))).toBe(true)
    await rm(dirname(directory), { recursive: true })
  } finally {
    again.kill('SIGKILL')
    child.kill('SIGINT')
    await ended
  }
})

it('dev --nodes exits immediately if one of its ports is in use', async () => {
  const port = await reservePorts(3)
  const other = createServer().listen(port + 1, '127.0.0.1')
  await once(other, 'listening')
  const { code, stderr } = await finished(startCli(['dev', '--nodes', '3', '--port', String(port), '--temporary']))
  other.close()
  expect([code, stderr]).toEqual([1, expect.stringMatching(/^error: 127\.0\.0\.1:\d+ is already in use; .*\[ADDRESS_IN_USE\]/)])
})
