/** How a node locates the active controller. */
import { expect, it } from 'vitest'
import { ActiveController } from '../../../controller/requests/active-controller.ts'
import { MetadataView } from '../../../controller/feed/metadata-view.ts'
import type { PeerAddress, PeerChannels } from '../../../controller/peers/peer-channels.ts'
import { type ErrorCode, TidemarkError } from '../../../protocol/errors.ts'
import { nodeRuntime } from '../../../runtime/node.ts'
import { VirtualTimers } from '../fixtures.ts'

/**
 * Creates a node's client for the active controller. `answers` maps each known controller host to the error that it returns, or to
 * `active`.
 */
function among(answers: Record<string, ErrorCode | 'active'>): ActiveController {
  const call = async ({ host }: PeerAddress) => {
    const answer = answers[host] ?? 'UNAVAILABLE'
    if (answer !== 'active') throw new TidemarkError(answer)
    return { response: { metadataVersion: 7 }, version: 0 }
  }
  return new ActiveController({
    runtime: nodeRuntime(),
    local: () => undefined,
    view: new MetadataView(new VirtualTimers()),
    channels: { call } as unknown as PeerChannels,
    leader: () => undefined,
    contacts: () => Object.keys(answers).map((host) => ({ host, port: 1 })),
  })
}

it('tries the next contact if a known address now belongs to a node of another cluster', async () => {
  const active = among({ strayed: 'INCONSISTENT_CLUSTER_ID', leading: 'active' })
  expect(await active.send('readMetadataVersion', {})).toEqual({ metadataVersion: 7 })
})

it('reports a cluster id mismatch only if every contact does', async () => {
  await expect(among({ one: 'INCONSISTENT_CLUSTER_ID' }).send('readMetadataVersion', {})).rejects.toMatchObject({
    code: 'INCONSISTENT_CLUSTER_ID',
  })
  // The error is retriable, because one of the contacted controllers may soon become the active controller.
  const split = among({ strayed: 'INCONSISTENT_CLUSTER_ID', waiting: 'NOT_CONTROLLER' })
  await expect(split.send('readMetadataVersion', {})).rejects.toMatchObject({ code: 'NOT_CONTROLLER' })
})

it('waits for an election to finish if the caller will not retry', async () => {
  const answers: Record<string, ErrorCode | 'active'> = { one: 'NOT_CONTROLLER', two: 'NOT_CONTROLLER' }
  const active = among(answers)
  const asked = active.send('readMetadataVersion', {}, { electionWaitMs: 600_000 })
  await expect(active.send('readMetadataVersion', {})).rejects.toMatchObject({ code: 'NOT_CONTROLLER' })
  answers['two'] = 'active'
  expect(await asked).toEqual({ metadataVersion: 7 })
})
