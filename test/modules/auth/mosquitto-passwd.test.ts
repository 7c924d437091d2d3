import { writeFileSync } from 'node:fs'
import { userInfo } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { generateSecret } from '../../../src/auth/generated-secret.ts'
import { hashPasswordForMosquitto, parseStoredPassword, verifyPassword } from '../../../src/auth/password.ts'
import { setPassword } from '../../../src/auth/users-edit.ts'
import { hasMosquitto, hasMosquittoBroker, Program } from '../../clients/libraries/programs.ts'
import { temporaryDirectory } from '../mqtt/listener/harness.ts'

/** The password "secret" with the 16-byte salt that earlier releases wrote. */
const LONG_SALT =
  '$7$101$y3Dnve2bE/ncLAwJVxJU5g==$5ZSxG4pn1sNSmKq4Bz439+wDavQSkfXudbYYI9TbrU5bygpJcJ+BaJkos4ihOXaqQ1FygRHBTWXvkCafhrVz5g=='

test('new hashes have a 12-byte salt, and those with a 16-byte salt still verify', async () => {
  expect(parseStoredPassword(await hashPasswordForMosquitto('secret', 101))!.salt).toHaveLength(12)
  expect(await verifyPassword(parseStoredPassword(LONG_SALT)!, Buffer.from('secret'))).toBe(true)
})

test.skipIf(!hasMosquittoBroker || !hasMosquitto)(
  'mosquitto accepts a password that passwd wrote (needs mosquitto)',
  async () => {
    const folder = temporaryDirectory()
    const [passwords, socket, config] = [join(folder, 'passwd'), join(folder, 'socket'), join(folder, 'mosquitto.conf')]
    writeFileSync(passwords, `alice:${LONG_SALT}\n`, { mode: 0o600 })
    await setPassword(passwords, { user: 'alice', password: 'first' })
    await setPassword(passwords, { user: 'bob', password: 'pä$$:word' })
    const secret = generateSecret()
    await setPassword(passwords, { user: 'device', ...secret })
    writeFileSync(config, `user ${userInfo().username}\nlistener 0 ${socket}\npassword_file ${passwords}\n`)
    const broker = new Program('mosquitto', ['-c', config])
    onTestFinished(() => void broker.child.kill())
    await broker.line(/running/)
    const login = (user: string, password: string) =>
      new Program('mosquitto_pub', ['--unix', socket, '-u', user, '-P', password, '-t', 'a', '-n']).end()
    expect(await login('alice', 'first')).toBe(0)
    expect(await login('bob', 'pä$$:word')).toBe(0)
    expect(await login('device', secret.password)).toBe(0)
    expect(await login('bob', 'first')).not.toBe(0)
  },
)
