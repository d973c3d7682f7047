/** The `Previews` service. */
import type { PreviewsServer } from '../../../../protocol/gen/tidemark/v1/previews.ts'
import type { Broker } from '../../../broker.ts'
import { alterTopic } from '../../../previews/operations/alter-topic.ts'
import { deleteTopic } from '../../../previews/operations/delete-topic.ts'
import { purgeQueue } from '../../../previews/operations/purge-queue.ts'
import { handlersFor, same } from '../calls.ts'

export function createPreviewsService(broker: Broker): PreviewsServer {
  const handle = handlersFor(broker)
  const version = (): number => broker.view.image.version
  return {
    deleteTopic: handle(same, deleteTopic, same, version),
    alterTopic: handle(same, alterTopic, same, version),
    purgeQueue: handle(same, purgeQueue, same),
  }
}
