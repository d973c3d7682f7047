/** Loads mirrors, and compares one with its source. */
import type { MirrorDescription } from '../../protocol/gen/tidemark/v1/mirrors.ts'
import { numberOf } from '../parts/format.ts'
import { call, type Json } from './call.ts'

export type Mirror = Json<MirrorDescription>

export interface Verification {
  readonly comparedBytes: number
  readonly differences: readonly string[]
  /** Undefined until the verification has finished. */
  readonly groupDifferences?: readonly string[]
}

export async function loadMirror(name: string, signal: AbortSignal): Promise<Mirror> {
  // The node returns an error for an unknown name, so the list has an element.
  return (await loadMirrors(signal, name))[0] as Mirror
}

/** Loads the mirror `name`, or all mirrors. As in the command line, what fails to copy has the state `retrying`. */
export async function loadMirrors(signal: AbortSignal, name = ''): Promise<readonly Mirror[]> {
  return (await call('Mirrors', 'listMirrors', { name }, { signal })).mirrors.map((mirror) => {
    const partitions = mirror.partitions.map((one) => {
      if (one.state !== 'copying') return one
      if (mirror.state === 'paused') return { ...one, state: 'paused', error: undefined }
      return one.error ? { ...one, state: 'retrying' } : one
    })
    const isRetrying = mirror.state === 'running' && partitions.some(({ state }) => state === 'retrying')
    return { ...mirror, state: isRetrying ? 'retrying' : mirror.state, partitions }
  })
}

/** Compares each partition up to its current end, and yields the result so far after each page. */
export async function* verifyMirror(name: string, signal: AbortSignal): AsyncGenerator<Verification> {
  let result: Verification = { comparedBytes: 0, differences: [] }
  yield result
  for (const { topic, partition, endOffset } of (await loadMirror(name, signal)).partitions) {
    for (let offset = 0; offset < Number(endOffset ?? Number.POSITIVE_INFINITY);) {
      const page = await call('Mirrors', 'verifyMirror', { name, topic, partition, offset }, { signal })
      result = {
        comparedBytes: result.comparedBytes + numberOf(page.comparedBytes),
        differences: [...result.differences, ...page.differences],
      }
      yield result
      offset = Number(page.nextOffset ?? Number.POSITIVE_INFINITY)
    }
  }
  yield { ...result, groupDifferences: (await call('Mirrors', 'verifyMirror', { name }, { signal })).differences }
}
