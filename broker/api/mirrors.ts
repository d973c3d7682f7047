/** Mirrors, and the calls between the nodes that run them. */
import { cluster } from '../access/required-permissions.ts'
import type { Broker } from '../broker.ts'
import { listMirrors } from '../mirrors/operations/list-mirrors.ts'
import { createMirror, updateMirror, pauseMirror, resumeMirror, deleteMirror } from '../mirrors/operations/mirrors.ts'
import { reportMirror, readMirrorEnds, syncMirrorGroups } from '../mirrors/operations/nodes.ts'
import { promoteMirror } from '../mirrors/operations/promote.ts'
import { verifyMirror, compareMirrorPage } from '../mirrors/operations/verify.ts'
import type { MethodTable } from '../records/method.ts'
import { coded, same } from './coded.ts'

export const MIRROR_METHODS: MethodTable<Broker, 'Mirrors' | 'MirrorNodes'> = {
  'Mirrors/CreateMirror': { permissions: [cluster('alter')], run: createMirror },
  'Mirrors/UpdateMirror': { permissions: [cluster('alter')], run: updateMirror },
  'Mirrors/ListMirrors': { permissions: [cluster('describe')], run: listMirrors },
  'Mirrors/VerifyMirror': { permissions: [cluster('alter')], run: verifyMirror },
  'Mirrors/PauseMirror': { permissions: [cluster('alter')], run: pauseMirror },
  'Mirrors/ResumeMirror': { permissions: [cluster('alter')], run: coded(same, resumeMirror, () => ({ supportsGaps: true })) },
  'Mirrors/PromoteMirror': { permissions: [cluster('alter')], run: promoteMirror },
  'Mirrors/DeleteMirror': { permissions: [cluster('alter')], run: deleteMirror },
  'MirrorNodes/ReportMirror': { run: (_, broker, request) => reportMirror(broker, request) },
  'MirrorNodes/ReadMirrorEnds': { run: (_, broker, request) => readMirrorEnds(broker, request) },
  'MirrorNodes/SyncMirrorGroups': { run: (_, broker, request) => syncMirrorGroups(broker, request) },
  'MirrorNodes/CompareMirrorPage': { run: (_, broker, request) => compareMirrorPage(broker, request) },
}
