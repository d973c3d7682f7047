/** DescribeUserScramCredentials and AlterUserScramCredentials. */
import { TidemarkError } from '../../../../protocol/errors.ts'
import type { UserDescription } from '../../../../protocol/gen/tidemark/v1/access.ts'
import type { Internal } from '../../../../protocol/grpc/entry-errors.ts'
import type { ScramMechanism } from '../../../../protocol/scram.ts'
import { alterPasswords, describeUsers } from '../../../access/operations/users.ts'
import { nameOfCode } from '../access-numbers.ts'
import type { KafkaCall } from '../call.ts'
import { type ErrorFields, errorFieldsOf, KAFKA_CODE } from '../errors.ts'
import type { Draft, Message } from '../schema.ts'
import type { ALTER_USER_SCRAM_CREDENTIALS, DESCRIBE_USER_SCRAM_CREDENTIALS } from '../schemas/access.ts'

const MECHANISMS: Readonly<Record<ScramMechanism, number>> = { 'SCRAM-SHA-256': 1, 'SCRAM-SHA-512': 2 }

type Described = Draft<typeof DESCRIBE_USER_SCRAM_CREDENTIALS.response>

/** Describes the SCRAM credentials of the requested users. A null or empty list of users means all users that have a password. */
export async function handleDescribeUserScramCredentials(
  { broker, context }: KafkaCall,
  { users }: Message<typeof DESCRIBE_USER_SCRAM_CREDENTIALS.request>,
): Promise<Described> {
  const names = users?.map(({ name }) => name) ?? []
  try {
    const found = await describeUsers(context, broker, { users: names })
    return {
      ...errorFieldsOf(undefined),
      results: found.users.filter(({ passwords }) => names.length > 0 || passwords.length > 0).map(toUserResult),
    }
  } catch (error) {
    return { ...errorFieldsOf(TidemarkError.from(error)), results: [] }
  }
}

function toUserResult({ user, error, passwords }: Internal<UserDescription>): Described['results'][number] {
  const hasNone = passwords.length === 0 ? new TidemarkError('UNKNOWN_USER', `${user} has no password`) : undefined
  const credentialInfos = passwords.map(({ mechanism, iterations }) => ({ mechanism: MECHANISMS[mechanism as ScramMechanism], iterations }))
  return { user, ...errorFieldsOf(error ?? hasNone), credentialInfos }
}

export async function handleAlterUserScramCredentials(
  { broker, context }: KafkaCall,
  { deletions, upsertions }: Message<typeof ALTER_USER_SCRAM_CREDENTIALS.request>,
): Promise<Draft<typeof ALTER_USER_SCRAM_CREDENTIALS.response>> {
  const named = <Entry extends { readonly name: string; readonly mechanism: number }>({ name, mechanism, ...rest }: Entry) => ({
    ...rest,
    user: name,
    mechanism: nameOfCode(MECHANISMS, mechanism),
  })
  try {
    const { users } = await alterPasswords(context, broker, { set: upsertions.map(named), removed: deletions.map(named), ifAbsent: false })
    return { results: users.map(({ user, error }) => ({ user, ...refusalOf(error) })) }
  } catch (error) {
    const users = new Set([...deletions, ...upsertions].map(({ name }) => name))
    return { results: [...users].map((user) => ({ user, ...refusalOf(TidemarkError.from(error)) })) }
  }
}

function refusalOf(error: TidemarkError | undefined): ErrorFields {
  const outcome = errorFieldsOf(error)
  return error?.code === 'UNSUPPORTED' ? { ...outcome, errorCode: KAFKA_CODE.unsupportedSaslMechanism } : outcome
}
