/** Raises the cluster's feature level before the first use of a feature whose data older nodes cannot read. */
import type { ActiveController } from './active-controller.ts'
import { checkAllNodesSupport, type Feature, levelOf } from '../metadata/feature-levels.ts'
import type { MetadataView } from '../feed/metadata-view.ts'

/**
 * Resolves once the cluster has the feature's level, raising it if necessary. From then on older nodes cannot join. Rejects with
 * `UPGRADE_REQUIRED`, naming the nodes to upgrade, while a registered node does not support the feature.
 */
export async function enableFeature(
  { view, controller }: { readonly view: Pick<MetadataView, 'image'>; readonly controller: Pick<ActiveController, 'send'> },
  feature: Feature,
  signal?: AbortSignal,
): Promise<void> {
  const level = levelOf(feature)
  if (view.image.featureLevel >= level) return
  // The controller checks this too, but it may itself be too old to support the request.
  checkAllNodesSupport(view.image, feature)
  await controller.send('raiseFeatureLevel', { level }, { signal })
}
