/** Lists mirrors. */
import { CLUSTER_NAME } from '../../access/access.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { visibleTo } from '../../access/topic-visibility.ts'
import { describeMirrors } from './describe.ts'
import type { MirrorDeps } from './nodes.ts'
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
  return { mirrors: await describeMirrors(broker, name, visibleTo(access)) }
}
