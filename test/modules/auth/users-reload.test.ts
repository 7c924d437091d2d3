import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { FileAuth } from '../../../src/auth/file.ts'
import { mountPoints } from '../../../src/auth/file-mount.ts'
import { hashPasswordForMosquitto } from '../../../src/auth/password.ts'
import { deleteUser, setPassword } from '../../../src/auth/users-edit.ts'
import { systemClock } from '../../../src/base/time/clock.ts'
import { authRequest, recordingLogger, temporaryFolder } from '../plugin/helpers.ts'

test.each(['passwd', 'users.yml'])(
  'the last user of a mosquitto file named %s cannot log in once deleted',
  async (name) => {
    const path = join(temporaryFolder(), name)
    writeFileSync(path, `# Devices\nalice:${await hashPasswordForMosquitto('secret', 101)}\n`)
    const logger = recordingLogger()
    const auth = new FileAuth({ path, aclPath: null, clock: systemClock, logger })
    await auth.start()
    onTestFinished(() => auth.stop())
    const login = () => auth.authenticate(authRequest({ username: 'alice', password: 'secret' }))
    expect(await login()).toMatchObject({ result: 'accepted' })
    await deleteUser(path, { user: 'alice' })
    await auth.reloadIfChanged()
    expect(await login()).toMatchObject({ result: 'refused', reasonCode: 0x86 })
    expect(logger.lines.filter(({ level }) => level !== 'info')).toEqual([])
  },
)

test('a YAML file with rules that is truncated to nothing is not mistaken for an empty mosquitto file', async () => {
  const path = join(temporaryFolder(), 'users.conf')
  writeFileSync(path, 'users: []\nacl: { default: deny }\n')
  const logger = recordingLogger()
  const auth = new FileAuth({ path, aclPath: null, clock: systemClock, logger })
  await auth.start()
  onTestFinished(() => auth.stop())
  writeFileSync(path, '')
  await auth.reloadIfChanged()
  expect([auth.generation, logger.lines]).toMatchObject([
    1,
    [{ level: 'error', fields: { problem: expect.stringContaining('is empty') } }],
  ])
})

test('passwd writes the mosquitto format into an empty file that is not named like YAML', async () => {
  const path = join(temporaryFolder(), 'passwd')
  writeFileSync(path, '')
  await setPassword(path, { user: 'alice', password: 'secret' })
  expect(readFileSync(path, 'utf8')).toMatch(/^alice:\$7\$\S+\n$/)
})

test('mount points are read from mountinfo', () => {
  const mountInfo = [
    '21 1 8:1 / / rw,relatime - ext4 /dev/sda1 rw',
    '22 21 8:1 /srv/users.yml /etc/my\\040broker/users.yml ro,relatime - ext4 /dev/sda1 rw',
    '',
  ].join('\n')
  expect([...mountPoints(mountInfo)]).toEqual(['/', '/etc/my broker/users.yml'])
})
