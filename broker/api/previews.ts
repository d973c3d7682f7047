/** Previews of destructive changes, and their confirmation. */
import { ALTER_CONFIGS, cluster, group, topic } from '../access/required-permissions.ts'
import type { Broker } from '../broker.ts'
import { alterTopic } from '../previews/operations/alter-topic.ts'
import { deleteAmqpResource } from '../previews/operations/delete-amqp-resource.ts'
import { deleteTopic } from '../previews/operations/delete-topic.ts'
import { deleteUser } from '../previews/operations/delete-user.ts'
import { purgeQueue } from '../previews/operations/purge-queue.ts'
import type { MethodTable } from '../records/method.ts'

export const PREVIEW_METHODS: MethodTable<Broker, 'Previews'> = {
  'Previews/DeleteTopic': { permissions: [topic('delete')], reportsVersion: true, run: deleteTopic },
  'Previews/AlterTopic': { permissions: ALTER_CONFIGS, reportsVersion: true, run: alterTopic },
  'Previews/PurgeQueue': { permissions: [group('delete'), topic('read')], run: purgeQueue },
  'Previews/DeleteUser': { permissions: [cluster('alter')], run: deleteUser },
  'Previews/DeleteAmqpResource': { permissions: [topic('delete')], run: deleteAmqpResource },
}
