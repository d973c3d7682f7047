/** The `Mirrors` service for clients, and the `MirrorNodes` service, which only other nodes call. */
import type { MirrorNodesServer } from '../../../../protocol/gen/tidemark/v1/mirror_nodes.ts'
import type { MirrorsServer } from '../../../../protocol/gen/tidemark/v1/mirrors.ts'
import type { Broker } from '../../../broker.ts'
import { listMirrors } from '../../../mirrors/operations/list.ts'
import { createMirror, deleteMirror, pauseMirror, resumeMirror, updateMirror } from '../../../mirrors/operations/mirrors.ts'
import { readMirrorEnds, reportMirror, syncMirrorGroups } from '../../../mirrors/operations/nodes.ts'
import { promoteMirror } from '../../../mirrors/operations/promote.ts'
import { compareMirrorPage, verifyMirror } from '../../../mirrors/operations/verify.ts'
import { handlersFor, same, unary } from '../calls.ts'

export function createMirrorsService(broker: Broker): MirrorsServer {
  const handle = handlersFor(broker)
  const changed = (): Record<string, never> => ({})
  return {
    createMirror: handle(same, createMirror, same),
    updateMirror: handle(same, updateMirror, changed),
    listMirrors: handle(same, listMirrors, same),
    verifyMirror: handle(same, verifyMirror, same),
    pauseMirror: handle(same, pauseMirror, changed),
    resumeMirror: handle(same, resumeMirror, changed),
    promoteMirror: handle(same, promoteMirror, same),
    deleteMirror: handle(same, deleteMirror, changed),
  }
}

export function createMirrorNodesService(broker: Broker): MirrorNodesServer {
  return {
    reportMirror: unary((request) => reportMirror(broker, request)),
    readMirrorEnds: unary((request) => readMirrorEnds(broker, request)),
    syncMirrorGroups: unary((request) => syncMirrorGroups(broker, request)),
    compareMirrorPage: unary((request) => compareMirrorPage(broker, request)),
  }
}
