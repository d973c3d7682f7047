/** Lists mirrors. `export` and the console call this in every cluster, so it loads the code of mirrors only if there is one to describe. */
import { CLUSTER_NAME } from '../../access/access.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { visibleTo } from '../../access/topic-visibility.ts'
import type { MirrorDeps } from '../../mirrors/operations/nodes.ts'
import type { MirrorDescription, MirrorRequest } from '../../mirrors/services.ts'

export async function listMirrors(
  { access }: RequestContext,
  broker: MirrorDeps,
  { name }: MirrorRequest,
): Promise<{ mirrors: MirrorDescription[] }> {
  broker.checkServing()
  access.check('describe', 'cluster', CLUSTER_NAME)
  await broker.catchUp.sync()
  if (name === '' && broker.view.image.mirrors.size === 0) return { mirrors: [] }
  const { describeMirrors } = await import('../../mirrors/operations/describe.ts')
  return { mirrors: await describeMirrors(broker, name, visibleTo(access)) }
}
