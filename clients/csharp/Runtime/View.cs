#nullable enable

using System;
using System.Collections.Generic;
using System.Linq;
using System.Text;
using Newtonsoft.Json.Linq;

namespace Nomad
{
    /// <summary>On Earth, X is the longitude and Y the latitude.</summary>
    public readonly struct Position
    {
        public double X { get; }
        public double Y { get; }

        public Position(double x, double y) => (X, Y) = (x, y);

        internal static Position? Of(JToken? json) => json == null ? null : new Position((double)json["x"]!, (double)json["y"]!);
    }

    /// <summary>An object in a view.</summary>
    public sealed class Entry
    {
        public Position? Position { get; internal set; }
        /// <summary>Empty unless the watch has asked for values.</summary>
        public string Text { get; internal set; } = "";
    }

    /// <summary>The objects that a watch selects, by id. It stays current through reconnections.</summary>
    public sealed class View
    {
        /// <summary>The entry with this id is new or different, or is gone.</summary>
        public event Action<string>? Changed;
        public event Action<NomadException>? Failed;

        readonly JObject request;
        readonly Dictionary<string, Entry> entries = new();
        /// <summary>The entries that a new snapshot has not confirmed yet.</summary>
        readonly HashSet<string> stale = new();
        string bookmark = "";
        bool hasSnapshot, isDegraded;

        internal View(JObject request, int number) => (this.request, request["watch"], Number) = (request, number, number);

        public IReadOnlyDictionary<string, Entry> Entries => entries;
        public bool IsCurrent => hasSnapshot && !isDegraded;
        internal int Number { get; }

        /// <summary>Returns the request that starts the watch, or resumes it.</summary>
        internal JObject Start()
        {
            isDegraded = false;
            if (bookmark == "") stale.UnionWith(entries.Keys);
            request["token"] = bookmark;
            return request;
        }

        internal void OnDisconnected() => hasSnapshot = false;

        /// <summary>Returns whether a watch that a node has refused can start again without its bookmark.</summary>
        internal bool DropBookmark()
        {
            var hadBookmark = bookmark != "";
            bookmark = "";
            return hadBookmark;
        }

        internal void Fail(NomadException error)
        {
            hasSnapshot = false;
            Failed?.Invoke(error);
        }

        internal void Apply(JToken item)
        {
            var (kind, id) = ((string?)item["kind"], (string?)item["id"] ?? "");
            switch (kind)
            {
                case "enter" or "inside" or "put" or "move":
                    Update(id, item["object"] ?? new JObject(), kind == "move");
                    break;
                case "exit" or "delete" or "expire":
                    Remove(id);
                    break;
                case "bookmark":
                    bookmark = (string)item["token"]!;
                    break;
                case "gap":
                    (bookmark, hasSnapshot) = ("", false);
                    stale.UnionWith(entries.Keys);
                    break;
                case "snapshotEnd":
                    hasSnapshot = true;
                    foreach (var missing in stale.ToList()) Remove(missing);
                    break;
                case "degraded" or "recovered":
                    isDegraded = kind == "degraded";
                    break;
            }
        }

        void Update(string id, JToken state, bool isMove)
        {
            if (!entries.TryGetValue(id, out var entry)) entry = entries[id] = new Entry();
            entry.Position = Position.Of(state["position"]);
            if (!isMove) entry.Text = Encoding.UTF8.GetString(Convert.FromBase64String((string?)state["value"] ?? ""));
            stale.Remove(id);
            Changed?.Invoke(id);
        }

        void Remove(string id)
        {
            stale.Remove(id);
            if (entries.Remove(id)) Changed?.Invoke(id);
        }
    }
}
