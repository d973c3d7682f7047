/** Tests that the fuzzer detects injected bugs, and that earlier findings stay fixed. `npm run fuzz` does the actual fuzzing. */
import { pbkdf2 } from 'node:crypto'
import { readdirSync, readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { describe, expect, it } from 'vitest'
import { TidemarkError } from '../../protocol/errors.ts'
import { ALL_CALLS } from './calls.ts'
import { fuzz, inputAt, replay } from './engine.ts'
import { must, type Target } from './target.ts'
import { targets } from './targets.ts'

const corpus = join(dirname(fileURLToPath(import.meta.url)), 'corpus')

function targetOf(run: Target['run'], more: Partial<Target> = {}): Target {
  return { name: 'faulty', what: 'a decoder with a mistake', seeds: () => [Buffer.from('a small seed of some bytes')], run, ...more }
}

const options = { executions: 3000, seed: 1, corpus: [] }

async function problemsOf(target: Target): Promise<string[]> {
  const { failures } = await fuzz(target, options)
  return failures.map(({ problem }) => problem)
}

describe('the fuzzer', () => {
  it('counts typed errors as rejections, not findings', async () => {
    const refusing = targetOf((input) => {
      if (input.length % 2 === 0) throw new TidemarkError('CORRUPT_BATCH')
    })
    const result = await fuzz(refusing, options)
    expect(result.failures).toEqual([])
    expect(result.accepted + result.refused).toBe(3000)
    expect(result.refused).toBeGreaterThan(100)
  })

  it('reports an untyped error and an INTERNAL error', async () => {
    const untyped = targetOf((input) => {
      if (input.length < 20) throw new TypeError('too short')
    })
    expect(await problemsOf(untyped)).toEqual([expect.stringContaining('TypeError: too short')])
    const internal = targetOf(() => Promise.reject(new TidemarkError('INTERNAL')))
    expect(await problemsOf(internal)).toHaveLength(1)
  })

  it('reports a buffer that is allocated from an unchecked length', async () => {
    const generous = targetOf((input) => void Buffer.alloc(input.length === 0 ? 0 : (input[0] as number) << 16))
    expect(await problemsOf(generous)).toContainEqual(expect.stringContaining('allocates too much'))
  })

  it('reports superlinear work', async () => {
    const slow = targetOf((input) => {
      const begun = process.threadCpuUsage()
      while (input.length > 40 && process.threadCpuUsage(begun).user < 300_000);
    })
    const { failures } = await replay(slow, [Buffer.alloc(41)])
    expect(failures).toMatchObject([{ problem: expect.stringContaining('takes too long') }])
  })

  it('reports slow work in another thread', async () => {
    const aside = targetOf(async () => {
      const begun = process.cpuUsage()
      while (process.cpuUsage(begun).user < 300_000) await promisify(pbkdf2)('', '', 100_000, 64, 'sha512')
    })
    const { failures } = await replay(aside, [Buffer.alloc(1)])
    // Allow other problems too: memory that the test runner allocates meanwhile may be reported as an excessive allocation.
    expect(failures.map(({ problem }) => problem)).toContainEqual(expect.stringContaining('takes too long'))
  })

  it('does not count a stall without CPU use as work', async () => {
    const still = new Int32Array(new SharedArrayBuffer(4))
    const { failures } = await replay(
      targetOf(() => void Atomics.wait(still, 0, 0, 150)),
      [Buffer.alloc(1)],
    )
    expect(failures).toEqual([])
  })

  it('reports a violated property, and reproduces the input from its execution number', async () => {
    const picky = targetOf((input) => must(!input.includes(0xff), 'no byte is 0xff'))
    const { failures } = await fuzz(picky, options)
    const [found] = failures
    expect(found).toMatchObject({ problem: expect.stringContaining('no byte is 0xff') })
    expect(inputAt(picky, [...(await picky.seeds(1))], 1, found?.at as number)).toEqual(found?.input)
  })
})

describe('every decoder', () => {
  it.each(targets.filter(({ concurrency = 1 }) => concurrency === 1).map((target) => [target.name, target] as const))(
    '%s satisfies its properties for its seeds and some mutations',
    async (_name, target) => {
      const { failures } = await fuzz(target, { executions: 150, seed: 1, corpus: [] })
      expect(failures.map(({ at, problem }) => `execution ${at}: ${problem}`)).toEqual([])
    },
  )

  it('a node survives arbitrary bytes on a connection', async () => {
    for (const target of targets.filter(({ name }) => name === 'connection')) {
      const { failures, executions } = await fuzz(target, { executions: 400, seed: 1, corpus: [] })
      expect(failures.map(({ at, problem }) => `execution ${at}: ${problem}`)).toEqual([])
      expect(executions).toBe(400)
    }
  })

  it.each(readdirSync(corpus).map((name) => [name]))('%s satisfies its properties for its corpus of earlier findings', async (name) => {
    const target = targets.find((one) => one.name === name)
    if (target === undefined) throw new Error(`test/fuzz/corpus/${name} is of no target`)
    const inputs = readdirSync(join(corpus, name)).map((file) => readFileSync(join(corpus, name, file)))
    const { failures } = await replay(target, inputs)
    expect(failures.map(({ problem }) => problem)).toEqual([])
  })

  it('S20 every field of every call is given a value', async () => {
    for (const target of targets.filter(({ name }) => name.startsWith('rpc-'))) {
      // Enough executions for the 40 seed messages of each method.
      const { failures, figures } = await fuzz(target, { executions: 40 * ALL_CALLS.length, seed: 1, corpus: [] })
      expect(failures.map(({ at, problem }) => `execution ${at}: ${problem}`)).toEqual([])
      expect(figures).toMatchObject({ 'fields reached': '100.0 %' })
    }
  })
})
