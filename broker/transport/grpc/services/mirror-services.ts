/** The `Mirrors` service for clients, and the `MirrorNodes` service, which only other nodes call. */
import type { MirrorNodesServer } from '../../../../protocol/gen/tidemark/v1/mirror_nodes.ts'
import type { MirrorsServer } from '../../../../protocol/gen/tidemark/v1/mirrors.ts'
import type { Broker } from '../../../broker.ts'
import { listMirrors } from '../../../monitoring/operations/list-mirrors.ts'
import { handlersFor, same, unary } from '../calls.ts'

// Listing the mirrors of a cluster that has none must not load these modules.
const changes = () => import('../../../mirrors/operations/mirrors.ts')
const nodes = () => import('../../../mirrors/operations/nodes.ts')
const promotion = () => import('../../../mirrors/operations/promote.ts')
const verification = () => import('../../../mirrors/operations/verify.ts')

export function createMirrorsService(broker: Broker): MirrorsServer {
  const handle = handlersFor(broker)
  const changed = (): Record<string, never> => ({})
  return {
    createMirror: handle(same, async (...args) => (await changes()).createMirror(...args), same),
    updateMirror: handle(same, async (...args) => (await changes()).updateMirror(...args), changed),
    listMirrors: handle(same, listMirrors, same),
    verifyMirror: handle(same, async (...args) => (await verification()).verifyMirror(...args), same),
    pauseMirror: handle(same, async (...args) => (await changes()).pauseMirror(...args), changed),
    resumeMirror: handle(
      same,
      async (...args) => (await changes()).resumeMirror(...args),
      () => ({ supportsGaps: true }),
    ),
    promoteMirror: handle(same, async (...args) => (await promotion()).promoteMirror(...args), same),
    deleteMirror: handle(same, async (...args) => (await changes()).deleteMirror(...args), changed),
  }
}

export function createMirrorNodesService(broker: Broker): MirrorNodesServer {
  return {
    reportMirror: unary(async (request) => (await nodes()).reportMirror(broker, request)),
    readMirrorEnds: unary(async (request) => (await nodes()).readMirrorEnds(broker, request)),
    syncMirrorGroups: unary(async (request) => (await nodes()).syncMirrorGroups(broker, request)),
    compareMirrorPage: unary(async (request) => (await verification()).compareMirrorPage(broker, request)),
  }
}
