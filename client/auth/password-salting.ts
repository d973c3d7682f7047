/** Makes of a password what a cluster keeps of it. */
import type { SaltedPassword } from '../../protocol/gen/tidemark/v1/access.ts'
import { ITERATIONS_MIN, SALT_BYTES, saltPassword, SCRAM_MECHANISMS } from '../../protocol/scram.ts'
import type { Random } from '../../runtime/runtime.ts'

/** For every mechanism. With as many iterations as nodes claim for users who do not exist: more would tell who does. */
export function saltForAll(user: string, password: string, random: Random): Promise<SaltedPassword[]> {
  return Promise.all(
    SCRAM_MECHANISMS.map(async (mechanism) => {
      const salt = Buffer.from(random.bytes(SALT_BYTES))
      const saltedPassword = await saltPassword(mechanism, password, salt, ITERATIONS_MIN)
      return { user, mechanism, iterations: ITERATIONS_MIN, salt, saltedPassword }
    }),
  )
}
