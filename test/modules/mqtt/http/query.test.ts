import { expect, test } from 'vitest'
import { Query } from '../../../../src/mqtt/http/query.ts'

const propertiesOf = (text: string) => new Query(text).userProperties(['qos']).map((pair) => pair.join(':'))

test.each([
  ['a=1&b=x+y%26&a=2', ['a:1', 'b:x y&', 'a:2']],
  ['&&a&b=&=c&d==', ['a:', 'b:', 'd:=']],
  ['hum=40%&unit=%B0C&a%00=%0A%EF%BF%BF', ['hum:40%', 'unit:\ufffdC', 'a\ufffd:\ufffd\ufffd']],
  ['qos=1?event=up&?a=b?', ['event:up', 'a:b?']],
  ['clientId=a?token=x&clientId=b?', ['clientId:a', 'clientId:b?']],
  ['passengers=3&author=a&p=1013', ['passengers:3', 'author:a', 'p:1013']],
  ['user_id=7&lastLogin=1&idempotency_key=a', ['user_id:7', 'lastLogin:1', 'idempotency_key:a']],
  ['u=229.8&p=-1500', ['u:229.8', 'p:-1500']],
  ['db=a&u=1&p=1234&user_name=x&user_key=x', ['db:a']],
  ['retian&QoS=1', ['retian:', 'QoS:1']],
  ['PASSWORD=x&api_key=x&apikey=x&accessToken=x&X-Auth=x&%70ass=x&PASSKEY=x&user=x&u=x&p=x', []],
  ['a=1?token=x&b=1;pw=x&c=http://a:x@b/&d=eyJhbGciOiJIUzI1NiJ9.e30.x&password%3Dx', []],
])('the user properties of ?%s', (text, expected) => {
  expect(propertiesOf(text)).toEqual(expected)
})

test('the number of user properties is limited', () => {
  expect(propertiesOf('a&'.repeat(256))).toHaveLength(256)
  expect(() => propertiesOf('a&'.repeat(257))).toThrow('more than 256')
})

test('a parameter may be repeated with one value, and only text must be UTF-8', () => {
  const query = new Query('a=%ff%00&a=%FF%00')
  expect(query.bytes('a')).toEqual(Buffer.of(255, 0))
  expect(() => query.text('a')).toThrow('UTF-8')
})
