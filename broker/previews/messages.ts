/** The requests and responses of previews. They need no codec, so the operations use the generated types. */
export type {
  AlterTopicRequest,
  AlterTopicResponse,
  DeleteAmqpResourceRequest,
  DeleteAmqpResourceResponse,
  DeleteTopicRequest,
  DeleteTopicResponse,
  DeleteUserRequest,
  DeleteUserResponse,
  PurgeQueueRequest,
  PurgeQueueResponse,
} from '../../protocol/gen/tidemark/v1/previews.ts'
