/** The requests and responses of previews. They need no codec, so the operations use the generated types. */
export type {
  AlterTopicRequest,
  AlterTopicResponse,
  DeleteTopicRequest,
  DeleteTopicResponse,
  PurgeQueueRequest,
  PurgeQueueResponse,
} from '../../protocol/gen/tidemark/v1/previews.ts'
