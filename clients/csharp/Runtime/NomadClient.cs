#nullable enable

using System;
using System.Collections.Generic;
using System.Diagnostics;
using System.Linq;
using Newtonsoft.Json.Linq;

namespace Nomad
{
    /// <summary>A client of nomad for a game. Use it from one thread, and call <see cref="Update"/> in every frame.</summary>
    public sealed partial class NomadClient : IDisposable
    {
        const int AttemptMs = 5000;
        /// <summary>A node reports each renewal of a hold, every 10 s. A watch gets a bookmark as often.</summary>
        const int SilenceMs = 15000;
        const int RetryMs = 250;
        const int MoveIntervalMs = 50;
        /// <summary>A node stores a position within this time after the last move.</summary>
        const int StoredMs = 2000;
        static readonly string[] Transient = { "UNAVAILABLE", "RESOURCE_EXHAUSTED", "DEADLINE_EXCEEDED", "INTERNAL" };

        /// <summary>The hold has begun, or continues after a reconnection.</summary>
        public event Action<string>? Held;
        /// <summary>The error is null after <see cref="Release"/>.</summary>
        public event Action<string, NomadException?>? HoldEnded;
        /// <summary>The id and the error code. After TOO_FAR, continue from the position.</summary>
        public event Action<string, string, Position?>? MoveRefused;
        /// <summary>Call <see cref="SignIn"/> with a new token if the old one may have expired.</summary>
        public event Action? Disconnected;

        sealed class OwnHold
        {
            public int GraceMs;
            public uint Number = BitConverter.ToUInt32(Guid.NewGuid().ToByteArray(), 0);
            public bool IsConfirmed, IsReleased;
        }

        readonly string[] urls;
        readonly Stopwatch clock = Stopwatch.StartNew();
        readonly Dictionary<string, OwnHold> holds = new();
        readonly Dictionary<int, View> views = new();
        /// <summary>The last position of each object, and the objects whose last is not sent yet.</summary>
        readonly Dictionary<string, (Position At, long MovedMs)> positions = new();
        readonly HashSet<string> unsent = new();
        volatile string token = "";
        volatile int urlIndex;
        int lastWatch;
        Socket? socket;
        /// <summary>When the socket counts as dead, or when the next attempt begins.</summary>
        long dueMs;
        long movesDueMs, heardMs;

        /// <param name="urls">Those of several nodes, such as https://a.example:8080.</param>
        public NomadClient(params string[] urls) =>
            this.urls = urls.Length > 0 ? urls : throw new ArgumentException("give the URL of at least one node", nameof(urls));

        string Url => urls[urlIndex];

        /// <summary>Sets the token, or renews it.</summary>
        public void SignIn(string newToken) => Send("token", token = newToken);

        /// <summary>Keeps an existing object from expiring until <paramref name="graceMs"/> after this client has gone.</summary>
        public void Hold(string id, int graceMs = 10000) => SendHold(id, holds[id] = new OwnHold { GraceMs = graceMs });

        /// <summary>Lets a held object expire at once.</summary>
        public void Release(string id)
        {
            if (!holds.TryGetValue(id, out var hold)) return;
            hold.IsReleased = true;
            Send("release", id);
        }

        /// <summary>Sends a live move soon. A newer position replaces one that is not sent yet.</summary>
        public void Move(string id, Position position)
        {
            positions[id] = (position, clock.ElapsedMilliseconds);
            unsent.Add(id);
        }

        /// <summary>Returns a view of what a watch selects, as in new { area = new { around = new { objectId, radius = 5 } } }.</summary>
        public View Watch(object start)
        {
            var view = new View(JObject.FromObject(start), ++lastWatch);
            views[view.Number] = view;
            Send("start", view.Start());
            return view;
        }

        public void Close(View view)
        {
            if (views.Remove(view.Number)) Send("cancel", new { watch = view.Number });
        }

        /// <summary>Sends the moves, applies what has arrived, raises the events, and reconnects.</summary>
        public void Update()
        {
            var nowMs = clock.ElapsedMilliseconds;
            if (socket == null)
            {
                if (nowMs >= dueMs) Connect(nowMs);
                return;
            }
            while (socket != null && socket.TryReceive(out var message)) OnMessage(message, nowMs);
            if (socket == null) return;
            if (socket.IsOpen && holds.Count + views.Count == 0) dueMs = nowMs + SilenceMs;
            if (socket.HasEnded || nowMs >= dueMs)
            {
                Disconnect(socket, nowMs);
            }
            else if (socket.IsOpen && unsent.Count > 0 && nowMs >= movesDueMs)
            {
                Send("positions", new { moves = unsent.Select(id => new { id, position = new { x = positions[id].At.X, y = positions[id].At.Y } }) });
                unsent.Clear();
                movesDueMs = nowMs + MoveIntervalMs;
            }
        }

        /// <summary>Ends the stream, which starts the grace of each hold.</summary>
        public void Dispose()
        {
            socket?.Dispose();
            (socket, dueMs) = (null, long.MaxValue);
            http.Dispose();
        }

        /// <summary>Goes on to the next node, unless another failure has done that already.</summary>
        void Leave(string failedUrl)
        {
            if (failedUrl == Url) urlIndex = (urlIndex + 1) % urls.Length;
        }

        void Connect(long nowMs)
        {
            (socket, dueMs) = (new Socket(Url, token), nowMs + AttemptMs);
            // The last node may have lost these. An older position could undo a later teleport.
            unsent.UnionWith(positions.Keys.Where(id => positions[id].MovedMs + StoredMs >= heardMs));
            foreach (var (id, hold) in holds) SendHold(id, hold);
            foreach (var view in views.Values) Send("start", view.Start());
        }

        void Disconnect(Socket failed, long nowMs)
        {
            Leave(failed.Url);
            failed.Dispose();
            (socket, dueMs) = (null, nowMs + RetryMs);
            foreach (var view in views.Values) view.OnDisconnected();
            Disconnected?.Invoke();
        }

        void Send(string kind, object request) => socket?.Send(new JObject { [kind] = JToken.FromObject(request) });

        void SendHold(string id, OwnHold hold)
        {
            // The number orders the attempts, so that a node which reads one late cannot replace a later one.
            (hold.Number, hold.IsConfirmed) = (hold.Number % uint.MaxValue + 1, false);
            Send("hold", new { id, graceMs = hold.GraceMs, number = hold.Number });
            if (hold.IsReleased) Send("release", id);
        }

        static IEnumerable<JToken> Items(JToken parent, string name) => parent[name] as JArray ?? new JArray();

        void OnMessage(JObject message, long nowMs)
        {
            heardMs = nowMs;
            // A node that cannot renew a hold may still send events.
            if (holds.Count == 0 || message.ContainsKey("holds")) dueMs = nowMs + SilenceMs;
            foreach (var status in Items(message, "holds")) OnHold((string)status["id"]!, NomadException.Of(status), status["released"] != null);
            foreach (var item in Items(message, "events")) OnEvent(views.GetValueOrDefault((int?)item["watch"] ?? 0), item);
            foreach (var refusal in Items(message, "acks").SelectMany(ack => Items(ack, "refused")))
            {
                OnRefusal((string)refusal["id"]!, (string)refusal["code"]!, Position.Of(refusal["position"]));
            }
        }

        void OnHold(string id, NomadException? error, bool isReleased)
        {
            if (!holds.TryGetValue(id, out var hold)) return;
            if (Transient.Contains(error?.Code))
            {
                dueMs = 0;
            }
            else if (error != null || isReleased)
            {
                holds.Remove(id);
                Forget(id);
                HoldEnded?.Invoke(id, error);
            }
            else if (!hold.IsConfirmed)
            {
                hold.IsConfirmed = true;
                Held?.Invoke(id);
            }
        }

        void OnEvent(View? view, JToken item)
        {
            var error = NomadException.Of(item);
            if (error == null) view?.Apply(item);
            else if (Transient.Contains(error.Code)) dueMs = 0;
            else if (view == null) throw error;
            else if (error.Code == "INVALID_ARGUMENT" && view.DropBookmark()) Send("start", view.Start());
            else if (views.Remove(view.Number)) view.Fail(error);
        }

        void OnRefusal(string id, string code, Position? position)
        {
            if (Transient.Contains(code))
            {
                if (positions.ContainsKey(id)) unsent.Add(id);
                return;
            }
            Forget(id);
            MoveRefused?.Invoke(id, code, position);
        }

        void Forget(string id)
        {
            positions.Remove(id);
            unsent.Remove(id);
        }
    }
}
