/** Mirrors, and the calls between the nodes that run them. */
import type { Change, ChangeDescriber } from '../access/audit/audited.ts'
import { cluster } from '../access/required-permissions.ts'
import type { Broker } from '../broker.ts'
import { listMirrors } from '../mirrors/operations/describe.ts'
import { createMirror, updateMirror, pauseMirror, resumeMirror, deleteMirror, givenIn } from '../mirrors/operations/mirrors.ts'
import { reportMirror, readMirrorEnds, syncMirrorGroups } from '../mirrors/operations/nodes.ts'
import { promoteMirror } from '../mirrors/operations/promote.ts'
import { verifyMirror, compareMirrorPage } from '../mirrors/operations/verify.ts'
import type { MethodTable } from '../records/method.ts'

const ALTER = [cluster('alter')]

export const MIRROR_METHODS: MethodTable<Broker, 'Mirrors' | 'MirrorNodes'> = {
  'Mirrors/CreateMirror': {
    permissions: ALTER,
    audit: {
      requested: ({ name, dryRun, settings }) =>
        dryRun ? undefined : { action: 'create', type: 'mirror', name, details: `from ${settings?.source?.brokers.join(',')}` },
      applied: (change, { created }) => (created ? change : undefined),
    },
    run: createMirror,
  },
  'Mirrors/UpdateMirror': {
    permissions: ALTER,
    // Only the names of the changed settings are audited, because values can be secret.
    audit: mirrorAction('alter', ({ settings }) => `changed: ${Object.keys(givenIn(settings)).join(', ') || 'owner'}`),
    run: updateMirror,
  },
  'Mirrors/ListMirrors': { permissions: [cluster('describe')], run: listMirrors },
  'Mirrors/VerifyMirror': { permissions: ALTER, run: verifyMirror },
  'Mirrors/PauseMirror': { permissions: ALTER, audit: mirrorAction('pause'), run: pauseMirror },
  'Mirrors/ResumeMirror': {
    permissions: ALTER,
    audit: mirrorAction('resume', ({ skipMissing, gaps }) => (skipMissing || gaps.length > 0 ? 'skips missing records' : undefined)),
    run: resumeMirror,
  },
  'Mirrors/PromoteMirror': {
    permissions: ALTER,
    audit: mirrorAction('promote', ({ topics, force }) => `${force ? 'forced' : 'planned'}: ${topics.join(', ') || 'all topics'}`),
    run: promoteMirror,
  },
  'Mirrors/DeleteMirror': { permissions: ALTER, audit: mirrorAction('delete'), run: deleteMirror },
  'MirrorNodes/ReportMirror': { kind: 'read', run: (_, broker, request) => reportMirror(broker, request) },
  'MirrorNodes/ReadMirrorEnds': { kind: 'read', run: (_, broker, request) => readMirrorEnds(broker, request) },
  'MirrorNodes/SyncMirrorGroups': { kind: 'read', run: (_, broker, request) => syncMirrorGroups(broker, request) },
  'MirrorNodes/CompareMirrorPage': { kind: 'read', run: (_, broker, request) => compareMirrorPage(broker, request) },
}

function mirrorAction<Request extends { readonly name: string }>(
  action: Change['action'],
  detailsOf?: (request: Request) => string | undefined,
): ChangeDescriber<Request, unknown> {
  return {
    requested(request) {
      const details = detailsOf?.(request)
      return { action, type: 'mirror', name: request.name, ...(details !== undefined && { details }) }
    },
  }
}
