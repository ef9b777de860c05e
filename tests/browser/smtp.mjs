// A minimal SMTP server on loopback that keeps the messages it receives.
import { once } from 'node:events';
import { createServer } from 'node:net';
import { createInterface } from 'node:readline';

export async function smtpServer() {
  const messages = [];
  const server = createServer(socket => {
    let message = null;
    socket.unref().write('220 localhost\r\n');
    const lines = createInterface({ input: socket, crlfDelay: Infinity });
    // The test kills nodes, which resets their connections.
    lines.on('error', () => socket.destroy());
    lines.on('line', line => {
      if (message !== null && line !== '.') {
        message += `${line}\n`;
      } else if (line === 'DATA') {
        message = '';
        socket.write('354 send the message\r\n');
      } else if (line === 'QUIT') {
        socket.end('221 bye\r\n');
      } else {
        if (message !== null) messages.push(message);
        message = null;
        socket.write('250 ok\r\n');
      }
    });
  });
  await once(server.listen(0, '127.0.0.1').unref(), 'listening');
  return { url: `smtp+insecure://127.0.0.1:${server.address().port}`, messages };
}
