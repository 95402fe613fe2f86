#nullable enable

using System;
using System.Collections.Concurrent;
using System.IO;
using System.Net.WebSockets;
using System.Text;
using System.Threading;
using System.Threading.Tasks;
using Newtonsoft.Json;
using Newtonsoft.Json.Linq;

namespace Nomad
{
    /// <summary>One WebSocket to one node. Its tasks only fill and drain two queues, so no call waits.</summary>
    sealed class Socket : IDisposable
    {
        /// <summary>With this many messages unread or unsent, the socket ends. The client then resumes on another.</summary>
        const int QueuedMax = 4096;

        readonly ClientWebSocket socket = new();
        readonly CancellationTokenSource end = new();
        readonly ConcurrentQueue<JObject> received = new();
        readonly ConcurrentQueue<string> unsent = new();
        readonly SemaphoreSlim unsentCount = new(0);
        readonly Task running;

        public Socket(string url, string token)
        {
            Url = url;
            socket.Options.AddSubProtocol("nomad.watch.v1");
            if (token != "") socket.Options.SetRequestHeader("Authorization", "Bearer " + token);
            running = Task.Run(async () =>
            {
                await socket.ConnectAsync(new Uri("ws" + url.Substring("http".Length) + "/nomad/v1/watch"), end.Token);
                await Task.WhenAny(ReceiveAll(), SendAll());
            });
        }

        public string Url { get; }
        public bool IsOpen => socket.State == WebSocketState.Open;
        public bool HasEnded => running.IsCompleted;

        public bool TryReceive(out JObject message) => received.TryDequeue(out message!);

        /// <summary>A message waits until the socket is open.</summary>
        public void Send(JObject message)
        {
            unsent.Enqueue(message.ToString(Formatting.None));
            if (unsentCount.Release() >= QueuedMax) end.Cancel();
        }

        public void Dispose()
        {
            end.Cancel();
            socket.Dispose();
        }

        async Task SendAll()
        {
            while (true)
            {
                await unsentCount.WaitAsync(end.Token);
                if (unsent.TryDequeue(out var text)) await socket.SendAsync(new ArraySegment<byte>(Encoding.UTF8.GetBytes(text)), WebSocketMessageType.Text, true, end.Token);
            }
        }

        async Task ReceiveAll()
        {
            var (part, whole) = (new byte[16 << 10], new MemoryStream());
            while (received.Count < QueuedMax)
            {
                var read = await socket.ReceiveAsync(new ArraySegment<byte>(part), end.Token);
                if (read.MessageType == WebSocketMessageType.Close) return;
                whole.Write(part, 0, read.Count);
                if (!read.EndOfMessage) continue;
                // By default, an id that looks like a date would become one.
                using var reader = new JsonTextReader(new StringReader(Encoding.UTF8.GetString(whole.ToArray()))) { DateParseHandling = DateParseHandling.None };
                received.Enqueue(JObject.Load(reader));
                whole.SetLength(0);
            }
        }
    }
}
